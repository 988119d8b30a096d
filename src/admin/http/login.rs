//! Logins to the web UI: with a key from `tidegate open`, or with the password of a user in `admin.operators`
//! or `admin.viewers`.
//!
//! Keys are issued on the Unix socket. Passwords are checked by the broker like those of clients, with the
//! same limit of attempts. There is no default password. Either kind of login opens a session, kept in a
//! cookie.

use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidegate_access::logins::address_key;
use tidegate_access::roles::{Role, WebUiUsers};
use tidegate_access::{AddressKey, AuthMethod, Login, LoginDenial};
use tidegate_model::rejections::text::plain;
use tracing::info;

use super::actor::AUDIT;
use super::authorize::{Authorizer, cookie, cookie_name, reject, with_address};
use super::listener::HttpPeer;
use super::sessions::{KEY_MILLIS, LoginEndReason, SESSION_MILLIS, WebUser, parse_secret, secret_to_hex};

/// The length at which a name is truncated in the log.
const NAME_BYTES_MAX: usize = 64;

/// A key as `tidegate open` gets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneTimeLoginKey {
    /// The one-time login key: 64 hexadecimal digits.
    pub key: String,
    /// Seconds until the key expires.
    pub good_for_s: u64,
    /// Where the web UI is served, such as `http://127.0.0.1:9883`; `None`: nowhere.
    pub url: Option<String>,
}

/// Where a request comes from; `None`: the Unix socket.
type RemotePeer = Option<Extension<ConnectInfo<HttpPeer>>>;

/// For the Unix socket: `POST /api/v1/open` gives a key.
pub(crate) fn socket_routes(authorizer: Authorizer) -> Router {
    Router::new().route("/api/v1/open", post(open)).with_state(authorizer)
}

/// `GET` and `POST /api/v1/login`, and `POST /api/v1/logout`. They need no session.
pub(crate) fn router(authorizer: Authorizer) -> Router {
    Router::new()
        .route("/api/v1/login", get(whoami).post(login))
        .route("/api/v1/logout", post(logout))
        .with_state(authorizer)
}

pub(crate) fn random<const BYTES: usize>() -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).is_ok().then_some(bytes)
}

pub(crate) fn no_random() -> Response {
    reject(StatusCode::SERVICE_UNAVAILABLE, "no_random", "the system's random number generator failed")
}

async fn open(State(authorizer): State<Authorizer>) -> Response {
    let Some(key) = random() else { return no_random() };
    let who = WebUser { name: "an operator in a browser".into(), role: Role::Operator, password: None };
    authorizer.sessions().add_key(key, who, authorizer.now());
    let url = authorizer.url().map(str::to_owned);
    Json(OneTimeLoginKey { key: secret_to_hex(&key), good_for_s: KEY_MILLIS / 1000, url }).into_response()
}

async fn whoami(State(authorizer): State<Authorizer>, headers: HeaderMap) -> Response {
    let (name, rights) =
        authorizer.authenticated_user(&headers).await.map(|who| (who.name.to_string(), who.role)).unzip();
    let passwords = match authorizer.broker() {
        Some(broker) => match broker.operators().await {
            Ok(operators) => operators.takes_passwords(),
            Err(error) => return error.into_response(),
        },
        None => false,
    };
    let ended =
        cookie(&headers).and_then(|secret| authorizer.sessions().end_reason(&secret, authorizer.now()));
    Json(json!({ "api": 1, "name": name, "rights": rights, "passwords": passwords, "ended": ended }))
        .into_response()
}

/// A key, or a user with a password.
#[derive(Deserialize)]
struct LoginBody {
    key: Option<String>,
    user: Option<String>,
    password: Option<String>,
}

async fn login(
    State(authorizer): State<Authorizer>,
    from: RemotePeer,
    headers: HeaderMap,
    Json(credentials): Json<LoginBody>,
) -> axum::response::Result<Response> {
    let peer = from.map(|Extension(ConnectInfo(peer))| peer);
    let session_secret = random().ok_or_else(no_random)?;
    let who = match credentials {
        LoginBody { key: Some(key), user: None, password: None } => {
            let error = "this key is invalid or has expired: get a new one with tidegate open";
            by_key(&authorizer, &key).ok_or_else(|| reject(StatusCode::UNAUTHORIZED, "bad_key", error))
        }
        LoginBody { key: None, user: Some(user), password: Some(password) } => {
            by_password(&authorizer, user, password, peer.as_ref()).await
        }
        _ => Err(reject(StatusCode::BAD_REQUEST, "what", "send either a key, or a user and a password")),
    }?;
    info!(target: AUDIT, "{} has logged in to the web UI", with_address(&who.name, peer.as_ref()));
    let body = Json(json!({ "api": 1, "name": &*who.name, "rights": who.role }));
    authorizer.sessions().open(session_secret, who, authorizer.now());
    let cookie = set_cookie(&secret_to_hex(&session_secret), SESSION_MILLIS / 1000, &headers, peer.as_ref());
    Ok(([(header::SET_COOKIE, cookie)], body).into_response())
}

fn by_key(authorizer: &Authorizer, key: &str) -> Option<WebUser> {
    authorizer.sessions().redeem(&parse_secret(key.trim())?, authorizer.now())
}

async fn by_password(
    authorizer: &Authorizer,
    user: String,
    password: String,
    peer: Option<&HttpPeer>,
) -> Result<WebUser, Response> {
    let no_passwords = || {
        let error = "password login is not configured: list users in admin.operators, or get a key with tidegate open";
        reject(StatusCode::FORBIDDEN, "no_passwords", error)
    };
    let broker = authorizer.broker().ok_or_else(no_passwords)?;
    // Fetch the users and roles again at each use: a reload may happen during the password check.
    let operators = || async { broker.operators().await.map_err(IntoResponse::into_response) };
    if !operators().await?.takes_passwords() {
        return Err(no_passwords());
    }
    let login = Login {
        user: Some(user.as_str().into()),
        password: Some(password.into_bytes().into()),
        certificate_user: None,
        address: peer.map_or(AddressKey(None), key_of),
        anonymous_allowed: false,
    };
    let shown = with_address(&plain(&user, NAME_BYTES_MAX), peer);
    match broker.check_login(login).await {
        Ok(identity) if identity.method == AuthMethod::Password => with_role(&operators().await?, &user)
            .ok_or_else(|| {
                info!(target: AUDIT, "{shown} has a valid password but may not use the web UI");
                let error = "this user may not use the web UI: list it in admin.operators or admin.viewers";
                reject(StatusCode::FORBIDDEN, "no_rights", error)
            }),
        Err(LoginDenial::TooManyFailures) => {
            let error = "too many wrong passwords came from your address: wait for a minute";
            Err(reject(StatusCode::TOO_MANY_REQUESTS, "too_many_tries", error))
        }
        Err(LoginDenial::Busy) => {
            let error = "too many logins are waiting for a password check: try again in a moment";
            Err(reject(StatusCode::SERVICE_UNAVAILABLE, "busy", error))
        }
        Ok(_) | Err(_) => {
            // Log the user name only if it is in the password file: an unknown one may be a password in the wrong
            // field.
            let is_known = operators().await?.password_hash(&user).is_some();
            let shown = if is_known { shown } else { with_address("somebody", peer) };
            info!(target: AUDIT, "{shown} could not log in to the web UI: unknown user or wrong password");
            Err(reject(StatusCode::UNAUTHORIZED, "bad_login", "unknown user or wrong password"))
        }
    }
}

/// Basic authentication, as Prometheus uses it. `None`: absent or invalid.
pub(crate) async fn by_header(
    authorizer: &Authorizer,
    headers: &HeaderMap,
    peer: Option<&HttpPeer>,
) -> Option<WebUser> {
    let (kind, sent) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !kind.eq_ignore_ascii_case("basic") {
        return None;
    }
    let sent = STANDARD.decode(sent.trim()).ok()?;
    let sent = String::from_utf8(sent).ok()?;
    let (user, password) = sent.split_once(':')?;
    by_password(authorizer, user.to_owned(), password.to_owned(), peer).await.ok()
}

/// Looks up the role of a user whose password was verified. `None`: the user has no role.
fn with_role(operators: &WebUiUsers, user: &str) -> Option<WebUser> {
    let password = Some(operators.password_hash(user)?.clone());
    Some(WebUser { name: user.into(), role: operators.role_of(user)?, password })
}

fn key_of(peer: &HttpPeer) -> AddressKey {
    match peer.address.ip().to_canonical() {
        std::net::IpAddr::V4(ip) => address_key(&ip.octets()),
        std::net::IpAddr::V6(ip) => address_key(&ip.octets()),
    }
}

async fn logout(State(authorizer): State<Authorizer>, from: RemotePeer, headers: HeaderMap) -> Response {
    let peer = from.map(|Extension(ConnectInfo(peer))| peer);
    if let Some(who) = authorizer.authenticated_user(&headers).await {
        info!(target: AUDIT, "{} has logged out of the web UI", with_address(&who.name, peer.as_ref()));
    }
    if let Some(secret) = cookie(&headers) {
        authorizer.sessions().close(&secret, LoginEndReason::Logout);
    }
    ([(header::SET_COOKIE, set_cookie("", 0, &headers, peer.as_ref()))], Json(json!({ "api": 1 })))
        .into_response()
}

/// The header `Set-Cookie` for a request with these `headers`.
fn set_cookie(value: &str, seconds: u64, headers: &HeaderMap, peer: Option<&HttpPeer>) -> String {
    // Detect TLS from the request headers too: a proxy in front of the gateway may terminate it.
    let says_https = |name| headers.get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"));
    let uses_tls =
        peer.is_some_and(|peer| peer.is_secure) || says_https("origin") || says_https("x-forwarded-proto");
    let secure = if uses_tls { "; Secure" } else { "" };
    format!("{}={value}; HttpOnly; SameSite=Strict; Path=/; Max-Age={seconds}{secure}", cookie_name(headers))
}
