//! Tells whether this process runs in one of our images, which have no shell and no other program.

/// Both images set this value. Containers with a whole system, such as LXC's, have another.
pub fn is_in_container() -> bool {
    std::env::var_os("container").is_some_and(|kind| kind == "oci")
}

/// Whether this process runs in one of our images, or in the app for Home Assistant. Nobody gives those an interface
/// for each uplink, as one can a container of LXC.
pub fn is_in_application_container() -> bool {
    is_in_container() || std::env::var_os("container").is_some_and(|kind| kind == "home-assistant")
}
