//! Which of several central brokers gets a topic, version 1 of the map. Pure.
//!
//! Every gateway finds the same broker for a topic without asking anybody: the names of the brokers and their
//! weights decide. No order of the list, no time and no earlier state plays a part, and there are only
//! integers, so that it is the same on every processor and in every language. The vectors below are what
//! other programs compute too, and never change.
//!
//! ```text
//! fnv(bytes)       FNV-1a, 64 bits
//! mix(z)           the finalizer of SplitMix64
//! score(broker)  = the largest of  mix( mix(fnv(name) + i * 0x9e3779b97f4a7c15) ^ fnv(key) )
//!                  for i = 1 ..= weight
//! rank           = brokers with a weight above 0 by falling score, equal ones by name;  master = the first
//! masters = n    = of the first n the one at  mix(fnv(gateway) ^ fnv(key)) mod n
//! backups of a   = the same rank over the other brokers for the key  <gateway>/a
//! spread         = the same rank over the hosts of a cluster for the key  <gateway>
//! ```

use std::cmp::Reverse;

/// Highest weight of a broker.
pub const WEIGHT_MAX: u8 = 100;
/// Levels of a topic that can make its key.
pub const KEY_LEVELS_MAX: u8 = 16;

/// The offset basis of FNV-1a.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// FNV-1a over 64 bits.
pub fn fnv(bytes: &[u8]) -> u64 {
    extend_hash(FNV_OFFSET, bytes)
}

/// Continues a hash.
fn extend_hash(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The levels of a topic that form its shard key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeyLevels {
    /// The whole topic.
    #[default]
    All,
    /// This many levels from the start of the topic.
    First(u8),
    /// These levels, joined by slashes. The first one is 1.
    These(Vec<u8>),
}

impl KeyLevels {
    /// The [`fnv`] of the topic's key. Levels that the topic lacks are left out.
    pub fn hash(&self, topic: &str) -> u64 {
        match self {
            Self::All => fnv(topic.as_bytes()),
            Self::First(levels) => {
                let end = topic.match_indices('/').nth(usize::from(*levels).saturating_sub(1));
                fnv(&topic.as_bytes()[..end.map_or(topic.len(), |(at, _)| at)])
            }
            Self::These(levels) => {
                let found = levels.iter().filter_map(|level| topic.split('/').nth(usize::from(*level) - 1));
                found.enumerate().fold(FNV_OFFSET, |hash, (at, level)| {
                    let hash = if at == 0 { hash } else { extend_hash(hash, b"/") };
                    extend_hash(hash, level.as_bytes())
                })
            }
        }
    }
}

/// Brokers that share the topics, ready to rank them for any key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerRanking {
    list: Vec<Broker>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Broker {
    name: Box<str>,
    /// One seed for each unit of the broker's weight.
    seeds: Vec<u64>,
}

impl Broker {
    fn score(&self, key: u64) -> u64 {
        self.seeds.iter().map(|own| mix(own ^ key)).max().unwrap_or(0)
    }
}

impl BrokerRanking {
    /// Prepares the ranking from each broker's name, which is unique, and its weight.
    pub fn new<'a>(list: impl IntoIterator<Item = (&'a str, u8)>) -> Self {
        let broker = |(name, weight): (&str, u8)| {
            let own = fnv(name.as_bytes());
            let seeds = (1..=u64::from(weight)).map(|i| mix(own.wrapping_add(i.wrapping_mul(GOLDEN))));
            Broker { name: name.into(), seeds: seeds.collect() }
        };
        Self { list: list.into_iter().map(broker).collect() }
    }

    fn weighted(&self) -> impl Iterator<Item = (usize, &Broker)> {
        self.list.iter().enumerate().filter(|(_, broker)| !broker.seeds.is_empty())
    }

    /// The indexes of the brokers for the [`fnv`] of a key: the master first, then its successors. Brokers
    /// with weight 0 are left out.
    pub fn rank(&self, key: u64) -> Vec<usize> {
        let scored = self.weighted().map(|(at, broker)| (Reverse(broker.score(key)), &broker.name, at));
        let mut scored: Vec<_> = scored.collect();
        scored.sort_unstable();
        scored.into_iter().map(|(_, _, at)| at).collect()
    }

    /// The first of the [`rank`](Self::rank), or, with more than one master, the one of the first `masters`
    /// that this gateway uses. `gateway` is the [`fnv`] of its name. `None`: no broker has a weight.
    pub fn master(&self, key: u64, masters: u8, gateway: u64) -> Option<usize> {
        if masters > 1 {
            let rank = self.rank(key);
            let among = rank.len().min(usize::from(masters)) as u64;
            return (among > 0).then(|| rank[(mix(gateway ^ key) % among) as usize]);
        }
        let first = self.weighted().min_by_key(|(_, broker)| (Reverse(broker.score(key)), &broker.name));
        first.map(|(at, _)| at)
    }
}

/// The brokers that may replace `own`, in the order in which this gateway tries them. Each gateway has its
/// own order, so the load of a failed broker spreads over the others.
pub fn backups<'a>(list: &[(&'a str, u8)], own: &str, gateway: &str) -> Vec<&'a str> {
    let others: Vec<(&str, u8)> = list.iter().copied().filter(|(name, _)| *name != own).collect();
    let rank = BrokerRanking::new(others.iter().copied()).rank(fnv(format!("{gateway}/{own}").as_bytes()));
    rank.into_iter().map(|at| others[at].0).collect()
}

/// The indexes of a cluster's hosts in the order in which this gateway tries them, so that gateways spread
/// over the hosts.
pub fn spread(hosts: &[&str], gateway: &str) -> Vec<usize> {
    BrokerRanking::new(hosts.iter().map(|host| (*host, 1))).rank(fnv(gateway.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Key, brokers with weights, rank, the first one's score. Checked with programs in Python, JavaScript
    /// and Java.
    const VECTORS: [(&str, &str, &str, u64); 20] = [
        ("sites/17/sensors/a", "a b c", "a b c", 0xe395_e630_c11e_46db),
        ("sites/17/sensors/b", "a b c", "a c b", 0x1b33_6cba_13d7_2b0f),
        ("sites/18/sensors/a", "a b c", "c a b", 0xc77c_43ee_31ab_1bdb),
        ("sites/18/sensors/a", "c a b", "c a b", 0xc77c_43ee_31ab_1bdb),
        ("sites/18/sensors/a", "a b c d", "c a d b", 0xc77c_43ee_31ab_1bdb),
        ("sites/18/sensors/a", "a:0 b c", "c b", 0xc77c_43ee_31ab_1bdb),
        ("sites/18/sensors/a", "a b c:5", "c a b", 0xfa95_03d3_0b98_9635),
        ("", "a b c", "b c a", 0xb613_6474_8c84_5dfa),
        ("/", "a b c", "a c b", 0xf273_3a6f_74a7_d0c8),
        ("a", "a b", "b a", 0x5ff6_01b9_541b_a1ae),
        ("a", "b a", "b a", 0x5ff6_01b9_541b_a1ae),
        ("A", "a b", "a b", 0x890a_6b45_a16d_a43b),
        ("zigbee2mqtt/0x00124b0000000011", "dc1 dc2 dc3 dc4", "dc2 dc4 dc1 dc3", 0xd3f7_8d15_285f_b706),
        (
            "spBv1.0/plant/NDATA/edge-000042",
            "dc1 dc2:2 dc3:3 dc4:4",
            "dc1 dc3 dc4 dc2",
            0xd30f_a6cc_1502_854c,
        ),
        ("fabrik/öl/temperatur", "münchen köln berlin", "münchen köln berlin", 0xd718_4a98_4658_32b4),
        ("温度/東京", "tokyo osaka", "tokyo osaka", 0x7612_54c1_63a2_cae2),
        ("sites/17", "a:100 b", "a b", 0xfe64_6d38_f276_2000),
        ("sites/17/", "a b c d e f g h", "e d c f g a h b", 0xfdef_2228_76ba_0775),
        ("sensors/#", "broker-0 broker-1 broker-2", "broker-0 broker-1 broker-2", 0x59bd_19e5_1b72_7d21),
        // 300 times that letter.
        ("x", "a b c", "a c b", 0x8f30_4611_4e77_bb24),
    ];

    /// `a b:5`: names, some with a weight.
    fn list(text: &str) -> Vec<(&str, u8)> {
        let weighted = |word| match str::split_once(word, ':') {
            Some((name, weight)) => (name, weight.parse().unwrap()),
            None => (word, 1),
        };
        text.split(' ').map(weighted).collect()
    }

    fn names(list: &[(&str, u8)], rank: &[usize]) -> String {
        rank.iter().map(|at| list[*at].0).collect::<Vec<_>>().join(" ")
    }

    /// 100,000 topics of four kinds.
    fn topics() -> impl Iterator<Item = u64> {
        let kind = |n: u32| match n % 4 {
            0 => format!("sites/{}/sensors/{}", n / 400, n % 400),
            1 => format!("zigbee2mqtt/0x00124b{n:010x}"),
            2 => format!("spBv1.0/plant/DDATA/edge-{}/{n}", n % 977),
            _ => format!("t{n}"),
        };
        (0..100_000).map(move |n| fnv(kind(n).as_bytes()))
    }

    #[test]
    fn the_map_is_the_one_that_programs_in_other_languages_compute() {
        for (key, brokers, rank, score) in VECTORS {
            let key = if key == "x" { "x".repeat(300) } else { key.to_owned() };
            let list = list(brokers);
            let key = fnv(key.as_bytes());
            let map = BrokerRanking::new(list.iter().copied());
            let ranked = map.rank(key);
            assert_eq!(
                (names(&list, &ranked).as_str(), map.list[ranked[0]].score(key)),
                (rank, score),
                "{brokers}"
            );
            assert_eq!(map.master(key, 1, 0), Some(ranked[0]));
        }
    }

    #[test]
    fn the_order_of_the_list_plays_no_part() {
        let mut list = list("a b:2 c:3 d e f g h");
        let mut seed = 1;
        let found = |list: &[(&str, u8)]| -> Vec<String> {
            let map = BrokerRanking::new(list.iter().copied());
            ["a/b", "a/c", "b"].iter().map(|topic| names(list, &map.rank(fnv(topic.as_bytes())))).collect()
        };
        let first = found(&list);
        for _ in 0..1000 {
            for at in (1..list.len()).rev() {
                seed = mix(seed + GOLDEN % 1000);
                list.swap(at, seed as usize % (at + 1));
            }
            assert_eq!(found(&list), first, "{list:?}");
        }
    }

    #[test]
    fn the_load_is_even_and_a_new_broker_takes_its_part_from_all_and_moves_nothing_else() {
        const MOST: usize = 17;
        let names: Vec<String> = (0..MOST).map(|n| format!("dc{n}")).collect();
        let map = |count: usize| BrokerRanking::new(names[..count].iter().map(|name| (name.as_str(), 1)));
        let maps: Vec<BrokerRanking> = (0..=MOST).map(map).collect();
        // Whose topics are whose with 2 to 17 brokers, and how many the last one took from others when it
        // came.
        let mut shares = vec![vec![0_u32; MOST]; MOST + 1];
        let mut taken = [0_u32; MOST + 1];
        let mut sum = 0_u32;
        for (n, key) in topics().enumerate() {
            let scores = maps[MOST].list.iter().map(|broker| broker.score(key));
            let mut first = (0, 0);
            for (at, score) in scores.enumerate() {
                let count = at + 1;
                let is_new = score > first.0;
                first = if is_new { (score, at) } else { first };
                shares[count][first.1] += 1;
                taken[count] += u32::from(is_new);
                assert!(n % 1000 > 0 || maps[count].master(key, 1, 0) == Some(first.1));
            }
            sum += 1;
        }
        let part = |topics: u32, count: usize| f64::from(topics) * count as f64 / f64::from(sum);
        for count in 2..=16 {
            let busiest = part(*shares[count].iter().max().unwrap(), count);
            assert!(busiest <= 1.05, "{count} brokers: the busiest has {busiest} of its part");
            let moved = part(taken[count + 1], count + 1);
            assert!((0.95..1.05).contains(&moved), "{count} brokers and one more: {moved} of its part moves");
        }
    }

    #[test]
    fn weights_give_parts_and_a_drained_broker_gets_nothing() {
        let list = list("a b:3 c:0");
        let map = BrokerRanking::new(list.iter().copied());
        let mut shares = [0; 3];
        for key in topics() {
            shares[map.master(key, 1, 0).unwrap()] += 1;
        }
        assert_eq!(shares[2], 0);
        assert!((74_000..76_000).contains(&shares[1]), "{shares:?}");
        assert_eq!(BrokerRanking::new([("a", 0)]).master(1, 1, 0), None);
        assert_eq!(BrokerRanking::new([("a", 0)]).master(1, 2, 0), None);
    }

    #[test]
    fn with_two_masters_gateways_share_the_first_two_and_each_stays_with_its_own() {
        let list = list("a b c d");
        let map = BrokerRanking::new(list.iter().copied());
        let key = fnv(b"telemetry/hot");
        let rank = map.rank(key);
        let mut shares = [0; 4];
        for gateway in 0..1000 {
            let gateway = fnv(format!("gateway-{gateway}").as_bytes());
            shares[map.master(key, 2, gateway).unwrap()] += 1;
        }
        assert_eq!((shares[rank[2]], shares[rank[3]]), (0, 0));
        assert!((400..600).contains(&shares[rank[0]]), "{shares:?}");
        assert!(map.master(key, 200, 7).is_some(), "there are fewer brokers than masters");
    }

    #[test]
    fn what_a_dead_broker_leaves_is_shared_by_all_others() {
        let list = list("a b c d:0 e");
        let mut first = std::collections::BTreeMap::new();
        for gateway in 0..9000 {
            let backups = backups(&list, "a", &format!("gateway-{gateway}"));
            assert_eq!(backups.len(), 3, "neither itself nor the one that is drained");
            *first.entry(backups[0]).or_insert(0) += 1;
        }
        assert!(first.values().all(|count| (2800..3200).contains(count)), "{first:?}");
        let hosts = ["n1.example.com", "n2.example.com", "n3.example.com"];
        let first = |gateway: u32| spread(&hosts, &format!("gateway-{gateway}"))[0];
        let on_first = (0..3000).filter(|gateway| first(*gateway) == 0).count();
        assert!((900..1100).contains(&on_first), "{on_first}");
    }

    #[test]
    fn topics_with_the_same_levels_have_the_same_key() {
        let topic = "spBv1.0/plant/NDATA/edge-42";
        let hash = |levels: KeyLevels| levels.hash(topic);
        assert_eq!(hash(KeyLevels::All), fnv(topic.as_bytes()));
        assert_eq!(hash(KeyLevels::First(2)), fnv(b"spBv1.0/plant"));
        assert_eq!(hash(KeyLevels::First(9)), fnv(topic.as_bytes()), "the topic has fewer levels");
        assert_eq!(hash(KeyLevels::These(vec![2, 4])), fnv(b"plant/edge-42"));
        assert_eq!(hash(KeyLevels::These(vec![2, 9])), fnv(b"plant"));
        assert_eq!(hash(KeyLevels::These(vec![9])), fnv(b""));
    }
}
