// The parts of the HTTP API that the web UI reads. Only the type checker loads this file.
// The Rust structs of the same names document the fields. Times are milliseconds since 1970.

/** @typedef {'operator' | 'viewer'} Rights */
/** @typedef {{ name: string | null, rights: Rights | null, passwords?: boolean, ended?: string | null }} Login */

/**
 * @typedef {object} Overview
 * @property {number} now
 * @property {{ id: string, name: string, version: string, started: number, flags: string }} gateway
 * @property {{ state: string, headline: string, text: string, problems: Problem[] }} health
 * @property {Flow} flow
 * @property {{ connected: number, offline: number }} clients
 * @property {QueuedView} queued
 * @property {{ cause: string, count: number, text: string, hint: string }[]} losses
 * @property {Disk} disk
 * @property {BridgeView[]} bridges
 * @property {LinkView[]} links
 * @property {QueueView[]} queues
 * @property {number} queues_total
 * @property {{ total: number, oldest: (Transaction & { xid: string, since: number })[] }} prepared
 * @property {{ client: string, per_s: number }[]} top
 * @property {UnpackStatus | null} [unpack]
 * @property {{ open: number, waiting: number, lost: number, outcomes: Record<string, number> } | null} [delivery_reports]
 * @property {History} [history]
 */

/** @typedef {{ publishes: number, settles: number }} Transaction */

/** @typedef {{ text: string, command: string | null, place: 'gateway' | 'elsewhere' | null }} RemedyStep */

/**
 * @typedef {object} Problem
 * @property {string} code
 * @property {'info' | 'warn' | 'bad'} severity
 * @property {'present' | 'past'} tense
 * @property {string} subject
 * @property {string} text
 * @property {RemedyStep[]} steps
 * @property {{ label: string, href: string } | null} action
 * @property {boolean} in_headline
 */

/**
 * @typedef {object} Flow
 * @property {number | null} in_per_s
 * @property {number | null} out_per_s
 * @property {number} waiting
 * @property {number} dropped
 * @property {number | null} lost
 */

/**
 * @typedef {object} Disk
 * @property {number | null} room_bytes
 * @property {number | null} full_in_s
 * @property {number} written_day_bytes
 * @property {number | null} written_per_day_bytes
 */

/**
 * @typedef {object} History
 * @property {number} from
 * @property {number} step_s
 * @property {number[]} waiting
 * @property {number[]} in_per_s
 * @property {number[]} out_per_s
 * @property {number[]} up
 * @property {number[]} offline_s
 * @property {number[]} known
 */

/**
 * @typedef {object} UnpackStatus
 * @property {number} topics
 * @property {number} packs
 * @property {number} pack_bytes
 * @property {number} messages
 * @property {number} message_bytes
 * @property {number} duplicates
 * @property {number} dead_letters
 * @property {number} refused
 * @property {number} incomplete_messages
 * @property {number} incomplete_dropped
 */

/**
 * @typedef {object} Terms
 * @property {number} waiting_at_start
 * @property {number} matched
 * @property {number} moved_in
 * @property {number} moved_back
 * @property {number} retained_resent
 * @property {number} acknowledged
 * @property {number} no_subscribers
 * @property {number} sent_qos0
 * @property {number} waiting
 * @property {number} dead_letters
 * @property {number} expired
 * @property {number} purged
 * @property {number} moved_out
 * @property {number} superseded
 * @property {Record<string, number>} dropped
 */

/**
 * @typedef {object} DataUsage
 * @property {number} today_bytes
 * @property {number} period_bytes
 * @property {number} period_received_bytes
 * @property {number} forecast_bytes
 * @property {boolean} has_forecast
 * @property {number} period_left_ms
 * @property {{ bytes: number, granted_bytes: number, pack_delay_ms: number,
 *   held: { age_ms: number, only_low: boolean } | null } | null} budget
 */

/**
 * @typedef {object} BridgeView
 * @property {string} name
 * @property {Terms} ledger
 * @property {number | null} oldest_ms
 * @property {number | null} drain_s
 * @property {number} jobs
 * @property {number} held
 * @property {DataUsage | null} usage
 */
/** @typedef {BridgeView & { dropped_topics: Record<string, string>, rules: RuleView[], exclude: string[], links: LinkDetails[] }} BridgeDetails */

/**
 * @typedef {object} RuleView
 * @property {'in' | 'out'} direction
 * @property {string} local
 * @property {string} remote
 * @property {number} qos
 * @property {boolean} retain
 * @property {boolean} keep_qos0
 * @property {string} priority
 */

/**
 * @typedef {object} LinkView
 * @property {string} name
 * @property {string} url
 * @property {number} waiting
 * @property {string | null} interface
 * @property {boolean} unmetered
 * @property {'connected' | 'away'} state
 * @property {number} since
 * @property {number | null} primary_failed_since
 * @property {number | null} primary_back_since
 * @property {string | null} error
 * @property {number | null} next_try_ms
 */

/**
 * @typedef {object} LinkExtras
 * @property {string[]} addresses
 * @property {string} protocol
 * @property {string} client_id
 * @property {string | null} user
 * @property {number} keep_alive_s
 * @property {{ since: number, duration_ms: number, failback_wait_ms: number, ongoing: boolean, error: string | null }[]} outages
 * @property {number} outages_total
 * @property {number | null} sent_bytes_per_day
 * @property {number | null} received_bytes_per_day
 * @property {number} measured_s
 * @property {{ key: string, file: string, subject: string, from: number, until: number }[]} certificates
 * @property {number | null} token_expires
 * @property {string[]} remarks
 * @property {Record<string, number>} counters
 */
/** @typedef {LinkView & LinkExtras} LinkDetails */

/**
 * @typedef {object} QueueView
 * @property {string} name
 * @property {'queue' | 'dead' | 'link' | 'client' | 'share'} kind
 * @property {number} messages
 * @property {number} bytes
 * @property {number | null} oldest_ms
 * @property {number | null} in_per_s
 * @property {number | null} out_per_s
 * @property {number} dropped
 * @property {number} delayed
 * @property {boolean} paused
 * @property {{ in_flight: number, connected: number, offline: number, is_forwarded: boolean } | null} activity
 * @property {Holder[]} [holders]
 * @property {number} holders_omitted
 */
/** @typedef {{ client: string, stomp_client_id: string | null, connected: boolean, in_flight: number }} Holder */
/** @typedef {{ queues: QueueView[], total: number, empty: number }} QueueList */

/** @typedef {{ queues: number, messages: number }} QueuedSum */
/**
 * @typedef {Record<'bridges' | 'named' | 'sessions' | 'shared' | 'dead_letters', QueuedSum>
 *   & { largest: QueueView[] }} QueuedView
 */

/**
 * @typedef {object} QueuedMessage
 * @property {string} topic
 * @property {number} at
 * @property {boolean} time_unknown
 * @property {number} bytes
 * @property {string | null} text
 * @property {[string, string][]} properties
 * @property {string | null} origin
 * @property {string | null} reason
 * @property {string | null} detail
 * @property {number | null} count
 */

/**
 * @typedef {object} Group
 * @property {string} topic
 * @property {string | null} reason
 * @property {string | null} origin
 * @property {string | null} detail
 * @property {number} messages
 * @property {number} last
 */
/** @typedef {{ groups: Group[], counted: number, others: number, complete: boolean }} GroupsEnvelope */

/**
 * @typedef {object} Client
 * @property {string} client
 * @property {string | null} stomp_client_id
 * @property {boolean} connected
 * @property {boolean} link
 * @property {string | null} address
 * @property {string | null} user
 * @property {string | null} protocol
 * @property {string | null} protocol_version
 * @property {string | null} listener
 * @property {boolean | null} tls
 * @property {number | null} keep_alive_ms
 * @property {number | null} connected_since
 * @property {number | null} away_since
 * @property {string | null} disconnect_reason
 * @property {boolean} kept
 * @property {number | null} kept_s
 * @property {number} waiting
 * @property {number} waiting_bytes
 * @property {number | null} oldest_ms
 * @property {number} under_way
 * @property {number} per_s
 * @property {number} bytes_per_s
 * @property {number} gets_per_s
 * @property {number | null} last_ms
 * @property {number[]} publish_qos
 * @property {{ own: number, own_bytes: number, shared: number, durable: number, ends_with_session: number } | null} backlog
 */
/** @typedef {{ name: string, overdue_ms: number, within_ms: number, filter: string | null, shares_name: boolean }} OverdueDevice */
/** @typedef {{ count: number, devices: OverdueDevice[] }} Overdue */
/** @typedef {{ now: number, clients: Client[], total: number, overdue?: Overdue }} ClientList */

/**
 * @typedef {object} ClientDetails
 * @property {Client | null} client
 * @property {string | null} user
 * @property {Connection[]} connections
 * @property {number} user_clients_total
 * @property {Client[]} user_clients
 * @property {Subscription[]} subscriptions
 * @property {Transaction[]} transactions
 * @property {{ topic: string, count: number, last: number, qos: number }[]} topics
 * @property {string[] | null} rules
 * @property {boolean} allowed_by_default
 * @property {Refused[]} refused
 * @property {{ topic: string, qos: number, retain: boolean, delay_s: number, bytes: number } | null} will
 */

/**
 * @typedef {object} Subscription
 * @property {string} filter
 * @property {number} qos
 * @property {{ name: string, kind: QueueView['kind'], in_flight: number } | null} queue
 */

/**
 * @typedef {object} Connection
 * @property {number} connected
 * @property {string | null} address
 * @property {number | null} disconnected
 * @property {string | null} reason
 * @property {string | null} text
 */

/**
 * @typedef {object} Refused
 * @property {number | null} ended
 * @property {string} cause
 * @property {string} client
 * @property {string} user
 * @property {number} first
 * @property {number} last
 * @property {number} count
 * @property {string} text
 * @property {RemedyStep[]} steps
 */

/** @typedef {{ topic: string, at: number, qos: number, bytes: number, text?: string, hex?: string }} Message */
/** @typedef {Message & { client: string | null, retain: boolean }} WatchedMessage */
/** @typedef {Message & { time_unknown: boolean, expires: number | null }} RetainedMessage */
/** @typedef {{ number: number, at: number, level: string, text: string }} LogLine */

export {};
