//! A running site. It does what the steps say, and records what its clients see.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::clients::{self, Connection, Publisher, Subscriber};
use super::excuses::{self, Excuse};
use super::packets::PacketLog;
use super::process::{Process, Waits, bridge_lines, free_address};
use super::record::{self, Ending, Record, Sent};
use super::site::{IdHabit, Setup, Side, Site, Sleep, WillKind};
use super::steps::Step;
use super::uplink::Uplink;
use crate::harness::{Board, Client, Filter, Login, Message, Version, Will};
use crate::interop::tools::Tools;
use crate::interop::upstream::Upstream;

/// A bridge that has not subscribed so long after its login gets commands all the same. It is shorter than
/// the wait for a subscriber, so that a subscription which is held back loses them.
const SUBSCRIBE_GRACE: Duration = Duration::from_secs(4);
/// In the log of tidegate.
const CONNECTED: &str = "the bridge is connected";
const PICTURE_BYTES: usize = 30_000;
const WILL_DELAY_SECS: u32 = 3600;
const ANNOUNCED_TOPICS: usize = 100;
/// With their acknowledgements, they have more bytes than an uplink passes before it stalls.
const READINGS_IN_FLIGHT: usize = 20;
/// Longer than a retained value of QoS 0 waits for its write.
const QUIET_BEFORE_KILL: Duration = Duration::from_secs(11);

/// Mosquitto's bridge is connected, and does not forward.
pub struct Stalled;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Mosquitto,
    /// The board is the gateway's. An unpacker is in the datacenter.
    Tidegate(Waits, Board),
}

pub struct Twin<'a> {
    site: &'a Site,
    program: Program,
    /// Without it all devices wait at a full window.
    devices_refuse: bool,
    gateway: Process,
    /// When the gateway served again after its last restart.
    restarted_at: Option<Instant>,
    listener: SocketAddr,
    uplink: Uplink,
    is_cut: bool,
    central: Upstream,
    unpacker: Option<(Process, Uplink)>,
    /// They publish commands and setpoints, and read retained values.
    operators: BTreeMap<Side, Client>,
    /// Those whose connection is open.
    devices: BTreeMap<usize, Publisher>,
    /// Of all devices so far. New client IDs are made of it.
    logins: usize,
    /// By device, the number of its connection's will.
    wills: BTreeMap<usize, usize>,
    consumers: BTreeMap<usize, Subscriber>,
    pub record: Record,
    /// Of the gateway's clients.
    pub packets: PacketLog,
    /// The start of the last step, or the bridge's reconnect in it. Delays count from here.
    pub began_at: Instant,
    /// One for each time that a step has waited for the bridge.
    pub excused: Vec<Excuse>,
}

impl<'a> Twin<'a> {
    pub fn start(
        tools: &Tools,
        site: &'a Site,
        program: Program,
        devices_refuse: bool,
        packets: PacketLog,
    ) -> Self {
        let central = if site.central_recipe { Upstream::start(tools) } else { Upstream::with(tools, "") };
        let uplink = Uplink::to(central.address());
        let listener = free_address();
        let gateway = match program {
            Program::Tidegate(waits, board) if site.setup != Setup::MosquittoConf => {
                Process::from_init(site, waits, board, listener, uplink.address())
            }
            _ => Process::on_conf(tools, program, &bridge_lines(&site.bridge), listener, uplink.address()),
        };
        let unpacker = match program {
            Program::Tidegate(waits, _) if site.setup == Setup::InitMetered => {
                let network = Uplink::to(central.address());
                Some((Process::unpacker(waits, network.address()), network))
            }
            _ => None,
        };
        let mut twin = Self {
            site,
            program,
            devices_refuse,
            gateway,
            restarted_at: None,
            listener,
            uplink,
            is_cut: true,
            central,
            unpacker,
            operators: BTreeMap::new(),
            devices: BTreeMap::new(),
            logins: 0,
            wills: BTreeMap::new(),
            consumers: BTreeMap::new(),
            record: Record::default(),
            packets,
            began_at: Instant::now(),
            excused: Vec::new(),
        };
        twin.connect_central_clients();
        twin.connect_local_clients();
        twin.mend();
        twin
    }

    pub fn play(&mut self, step: Step) {
        self.began_at = Instant::now();
        let site = self.site;
        let Some(sleeper) = step.publisher().filter(|device| site.devices[*device].sleep.is_some()) else {
            return self.act(step);
        };
        self.log_in_again(sleeper);
        self.act(step);
        if site.devices[sleeper].sleep == Some(Sleep::ClosesSocket) {
            self.break_off(sleeper);
        }
    }

    fn act(&mut self, step: Step) {
        match step {
            Step::Readings { device, count, pause } => self.send_readings(device, count, pause),
            Step::Alarm { device } => {
                let alarm = self.message(Side::Local, &format!("alarms/device{device}"), 1);
                self.send(device, alarm);
            }
            Step::Picture { device } => {
                let mut picture = self.message(Side::Local, &format!("pictures/device{device}"), 1);
                picture.payload.resize(PICTURE_BYTES, b' ');
                self.send(device, picture);
            }
            Step::State { device } => {
                let state = self.retained(Side::Local, &state_topic(device), self.site.devices[device].qos);
                self.send(device, state);
            }
            Step::DeleteState { device } => {
                let topic = self.site.topic(Side::Local, &state_topic(device));
                self.send(device, Message::retained(&topic, "", self.site.devices[device].qos));
                self.record.newest.insert(state_topic(device), None);
                if self.is_cut {
                    self.record.waiting_deletions.insert(state_topic(device));
                }
            }
            Step::Announce { device } => self.announce(device),
            Step::Commands { device, from, count } => self.send_commands(device, from, count),
            Step::Setpoint { device } => {
                let topic = format!("device{device}/commands/setpoint");
                let setpoint = self.retained(Side::Central, &topic, self.site.setpoint_qos);
                self.operate(Side::Central, &setpoint);
            }
            Step::Reconnect { device } => {
                self.break_off(device);
                self.connect_device(device);
            }
            Step::TakeOver { device } => self.log_in_again(device),
            Step::FallSilent => {
                let login = clients::login(Version::V5, "silent", false).keep_alive(1);
                self.open(&login, Side::Local).await_end();
            }
            Step::Leave { consumer } => self.disconnect_consumer(consumer),
            Step::Return { consumer } => self.connect_consumer(consumer),
            Step::Cut => {
                self.uplink.cut();
                self.begin_outage();
            }
            Step::Mend => self.mend(),
            Step::CutInFlight { device, bytes } => self.cut_in_flight(device, bytes),
            Step::Restart(Side::Central) => self.restart_central(),
            Step::Restart(Side::Local) => self.restart_gateway(Process::stop),
            Step::Kill if self.program == Program::Mosquitto => self.restart_gateway(Process::stop),
            Step::Kill => {
                self.pause(QUIET_BEFORE_KILL);
                self.restart_gateway(Process::kill);
            }
            Step::Replace => {
                self.record.note_replacement();
                self.restart_gateway(|gateway| {
                    gateway.stop();
                    gateway.delete_data();
                });
            }
            Step::Reload => self.gateway.reload(),
            Step::OutlastGrace => self.outlast_grace(),
        }
    }

    /// Sends a marker through each rule, behind all that is on its way. This is only for Mosquitto: tidegate
    /// would notice the marker's subscriber, and no site would be without consumers.
    pub fn flush_bridge(&mut self) -> Result<(), Stalled> {
        if self.is_cut {
            return Ok(());
        }
        let site = self.site;
        for from in Side::BOTH {
            for filter in site.bridge.filters_from(from) {
                let topic = filter.replace(['+', '#'], "marker");
                let target = site.topic(from.other(), &topic);
                self.operator(from.other()).subscribe(&target, 0).unwrap();
                self.operate(from, &Message::new(&site.topic(from, &topic), "marker", 2));
                self.operator(from.other()).messages_until("marker").map_err(|_| Stalled)?;
                self.operator(from.other()).unsubscribe(&[&target]).unwrap();
            }
        }
        Ok(())
    }

    pub fn observe_arrivals(&mut self) {
        for (consumer, subscriber) in &mut self.consumers {
            self.record.note_arrivals(*consumer, subscriber.drain());
        }
    }

    /// This subscribes for a moment, which can end a bridge's wait for a subscriber.
    pub fn observe_retained(&mut self) {
        self.record.retained.clear();
        for side in Side::BOTH {
            self.read_retained(side);
        }
    }

    /// Whether the message with this number was published while the bridge tested for a subscriber.
    pub fn has_met_gap(&self, number: usize) -> bool {
        self.uplink.has_gap_near(self.record.sent[number].at)
    }

    pub fn log(&self) -> String {
        let of_unpacker = self.unpacker.as_ref().map(|(unpacker, _)| unpacker.log());
        format!("{}\n{}", self.gateway.log(), of_unpacker.unwrap_or_default())
    }

    fn read_retained(&mut self, side: Side) {
        let filters = ["+/state/#", "+/commands/setpoint"].map(|filter| self.site.topic(side, filter));
        let filters = filters.each_ref().map(String::as_str);
        let operator = self.operator(side);
        operator.subscribe_all(None, &filters.map(|filter| Filter::new(filter, 0))).unwrap();
        operator.ping().unwrap();
        operator.unsubscribe(&filters).unwrap();
        while let Some(message) = self.operator(side).message_within(Duration::ZERO).unwrap() {
            if let Some(number) = record::number(&message).filter(|_| message.retain) {
                self.record.retained.insert((side, message.topic), number);
            }
        }
    }

    fn send_readings(&mut self, device: usize, count: u64, pause: Duration) {
        let drawn = &self.site.devices[device];
        for _ in 0..count {
            let reading = self.reading(device);
            if self.devices_refuse && drawn.refuses && !self.device(device).has_room(drawn.window) {
                self.record.sent.last_mut().unwrap().refused = true;
            } else {
                self.device(device).await_room(drawn.window);
                self.device(device).send(reading);
            }
            self.device(device).pause(pause);
        }
        self.device(device).flush();
    }

    fn send_commands(&mut self, device: usize, from: Side, count: u64) {
        let topic = format!("device{device}/commands/valve");
        for _ in 0..count {
            let command = self.message(from, &topic, self.site.command_qos);
            self.operate(from, &command);
        }
    }

    fn announce(&mut self, device: usize) {
        let topics = (0..ANNOUNCED_TOPICS).map(|entity| format!("config/state/device{device}/{entity}"));
        let announcements = topics.map(|topic| self.retained(Side::Local, &topic, 1)).collect();
        self.send_all(device, announcements);
    }

    /// It is one step, because the twins pass different messages before their uplinks stall.
    fn cut_in_flight(&mut self, device: usize, bytes: usize) {
        self.begin_outage();
        self.uplink.stall_after(bytes);
        let readings = (0..READINGS_IN_FLIGHT).map(|_| self.reading(device)).collect();
        self.send_all(device, readings);
        self.uplink.await_stall();
        self.send_commands(device, Side::Central, 2);
        self.uplink.cut();
        self.mend();
    }

    fn begin_outage(&mut self) {
        self.is_cut = true;
        self.record.note_cut();
    }

    fn reading(&mut self, device: usize) -> Message {
        self.message(Side::Local, &format!("device{device}/data/value"), self.site.devices[device].qos)
    }

    /// Makes the next message, and records it as sent.
    fn message(&mut self, from: Side, topic: &str, qos: u8) -> Message {
        let payload = record::payload(self.record.sent.len());
        self.record.sent.push(Sent {
            at: Instant::now(),
            from,
            topic: topic.to_owned(),
            qos,
            retain: false,
            in_outage: self.is_cut,
            met_cut: self.is_cut,
            forgotten: false,
            replaced: false,
            forgotten_after_replacement: false,
            met_restart: false,
            missed_resend: false,
            refused: false,
            will: None,
        });
        Message::new(&self.site.topic(from, topic), payload, qos)
    }

    fn retained(&mut self, from: Side, topic: &str, qos: u8) -> Message {
        let number = self.record.sent.len();
        let message = self.message(from, topic, qos);
        self.record.sent[number].retain = true;
        self.record.newest.insert(topic.to_owned(), Some(number));
        Message { retain: true, ..message }
    }

    fn send(&mut self, device: usize, message: Message) {
        self.send_all(device, vec![message]);
    }

    fn send_all(&mut self, device: usize, messages: Vec<Message>) {
        let window = self.site.devices[device].window;
        for message in messages {
            self.device(device).await_room(window);
            self.device(device).send(message);
        }
        self.device(device).flush();
    }

    fn operate(&mut self, side: Side, message: &Message) {
        self.operator(side).publish(message).unwrap();
        self.operator(side).ping().unwrap();
    }

    /// Lets time pass that is no delay.
    fn pause(&mut self, pause: Duration) {
        std::thread::sleep(pause);
        self.began_at = Instant::now();
    }

    fn outlast_grace(&mut self) {
        if let (Program::Tidegate(waits, _), Some(restarted_at)) = (self.program, self.restarted_at) {
            self.pause(waits.will_grace.saturating_sub(restarted_at.elapsed()));
        }
        for device in self.devices.keys() {
            self.record.births.extend(self.record.newest.get(&will_topic(*device)).copied().flatten());
        }
    }

    /// Under another ID there is no takeover. The old connection ends first, as at its keep-alive.
    fn log_in_again(&mut self, device: usize) {
        match self.site.devices[device].id {
            IdHabit::Fixed => self.note_ending(device, Ending::TakenOver),
            IdHabit::Empty | IdHabit::New => self.break_off(device),
        }
        self.connect_device(device);
    }

    fn break_off(&mut self, device: usize) {
        self.note_ending(device, Ending::Lost);
        if let Some(publisher) = self.devices.remove(&device) {
            publisher.break_off();
        }
    }

    /// A will counts as published when its connection ends.
    fn note_ending(&mut self, device: usize, ending: Ending) {
        if let Some(number) = self.wills.remove(&device) {
            let sent = &mut self.record.sent[number];
            sent.will = Some((device, ending));
            sent.in_outage = self.is_cut;
            sent.met_cut = self.is_cut;
            sent.forgotten = false;
            if sent.retain {
                self.record.newest.insert(will_topic(device), Some(number));
            }
        }
    }

    fn mend(&mut self) {
        let bridge = &self.site.bridge;
        let filters = bridge.filters_from(Side::Central).map(|filter| self.site.topic(Side::Central, filter));
        let filters: Vec<String> = filters.collect();
        let connections = self.gateway.mentions(CONNECTED);
        self.uplink.mend();
        match self.uplink.await_use() {
            0 => {}
            1 => self.excused.push(excuses::SECOND_LOGIN),
            unused => panic!("the bridge leaves {unused} logins unused"),
        }
        self.began_at = Instant::now();
        self.uplink.subscribes(&filters, SUBSCRIBE_GRACE);
        // It drops QoS 0 until it has read the answers to its login, which the wire does not show.
        if self.program != Program::Mosquitto {
            self.gateway.await_mention(CONNECTED, connections);
        }
        self.record.note_login(bridge.clean_session);
        self.is_cut = false;
    }

    fn restart_gateway(&mut self, end: impl FnOnce(&mut Process)) {
        for device in 0..self.site.devices.len() {
            self.note_ending(device, Ending::GatewayStopped);
        }
        self.record.note_restart();
        end(&mut self.gateway);
        self.gateway.restart();
        self.connect_local_clients();
        self.restarted_at = Some(Instant::now());
    }

    fn restart_central(&mut self) {
        if let Some((_, network)) = &self.unpacker {
            network.cut();
        }
        self.central.stop();
        self.central.restart();
        if !self.site.central_recipe {
            self.record.note_central_loss();
        }
        self.connect_central_clients();
    }

    fn connect_local_clients(&mut self) {
        self.connect_readers(Side::Local);
        for device in 0..self.site.devices.len() {
            self.connect_device(device);
        }
    }

    fn connect_central_clients(&mut self) {
        self.connect_readers(Side::Central);
        if let Some((_, network)) = &self.unpacker {
            network.mend();
            // In a session that the broker has kept, it need not subscribe again.
            network.subscribes(&["+/pack".to_owned()], SUBSCRIBE_GRACE);
        }
    }

    fn connect_readers(&mut self, side: Side) {
        self.operators.insert(side, clients::operator(self.address(side)));
        for (consumer, drawn) in self.site.consumers.iter().enumerate() {
            if drawn.side == side {
                self.connect_consumer(consumer);
            }
        }
    }

    fn connect_consumer(&mut self, consumer: usize) {
        self.disconnect_consumer(consumer);
        let drawn = &self.site.consumers[consumer];
        let login = clients::login(drawn.version, &format!("consumer{consumer}"), drawn.persistent);
        let connection = self.open(&login, drawn.side);
        let filter = self.site.topic(drawn.side, drawn.filter);
        self.consumers.insert(consumer, Subscriber::new(connection, &filter, drawn.qos));
        self.record.note_cut();
    }

    fn disconnect_consumer(&mut self, consumer: usize) {
        if let Some(subscriber) = self.consumers.remove(&consumer) {
            self.record.note_arrivals(consumer, subscriber.close());
        }
    }

    fn connect_device(&mut self, device: usize) {
        let drawn = &self.site.devices[device];
        let topic = will_topic(device);
        let retain = drawn.will == Some(WillKind::Retained);
        let online = retain.then(|| self.retained(Side::Local, &topic, 1));
        self.logins += 1;
        let id = match drawn.id {
            IdHabit::Fixed => format!("device{device}"),
            IdHabit::Empty => String::new(),
            IdHabit::New => format!("device{device}-{}", self.logins),
        };
        let mut login = clients::login(drawn.version, &id, drawn.persistent);
        if let Some(kind) = drawn.will {
            let number = self.record.sent.len();
            let offline = self.message(Side::Local, &topic, 1);
            self.record.sent[number].retain = retain;
            self.wills.insert(device, number);
            let delay = (kind == WillKind::Delayed).then_some(WILL_DELAY_SECS);
            login = login.will(Will { retain, delay, ..Will::new(&offline.topic, offline.payload, 1) });
        }
        let publisher = Publisher::new(self.open(&login, Side::Local));
        if let Some(old) = self.devices.insert(device, publisher) {
            old.await_end();
        }
        if let Some(online) = online {
            self.send(device, online);
        }
    }

    fn open(&self, login: &Login, side: Side) -> Connection {
        // The central broker is Mosquitto in both twins.
        let log = if side == Side::Local { self.packets.clone() } else { PacketLog::default() };
        Connection::open(login, self.address(side), log)
    }

    fn address(&self, side: Side) -> SocketAddr {
        match side {
            Side::Local => self.listener,
            Side::Central => self.central.address(),
        }
    }

    fn device(&mut self, device: usize) -> &mut Publisher {
        self.devices.get_mut(&device).unwrap()
    }

    fn operator(&mut self, side: Side) -> &mut Client {
        self.operators.get_mut(&side).unwrap()
    }
}

fn state_topic(device: usize) -> String {
    format!("device{device}/state/mode")
}

fn will_topic(device: usize) -> String {
    format!("device{device}/state/online")
}
