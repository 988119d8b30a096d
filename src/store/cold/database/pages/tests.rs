//! Every page of a database is made unreadable, one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redb::{Builder, CompactionMode, Database, TableDefinition, TableHandle};

use super::RawPageReader;
use super::lost::LeafClassifier;
use super::node::{ANY, Node};
use super::set::PageSet;
use crate::cold::ColdTier;
use crate::cold::database::{DatabaseRegion, OffsetBackend};
use crate::media::Media;
use crate::media::layout::{BLOCK_BYTES, Superblock};
use crate::media::simulated::SimMedia;
use crate::media::space::FileSpace;

const SMALL: TableDefinition<&[u8; 12], &[u8]> = TableDefinition::new("small");
const LARGE: TableDefinition<&[u8; 16], &[u8]> = TableDefinition::new("large");
const TEXT: TableDefinition<&[u8], &[u8]> = TableDefinition::new("text");
const KINDS: [LeafClassifier; 3] = [
    ("small", |leaf| leaf.entries().all(|(_, value)| value.len() == 900)),
    ("large", |leaf| leaf.entries().all(|(_, value)| value.len() == 30_000)),
    ("text", |leaf| leaf.entries().all(|(key, _)| key.len() == 700)),
];

type Entries = BTreeMap<(&'static str, Vec<u8>), Vec<u8>>;

fn region_of(media: &Arc<SimMedia>) -> Arc<DatabaseRegion> {
    let superblock =
        Superblock { version: 3, sequence: 1, salt: 0, epoch: 1, wal_bytes: 64 << 10, ballast_bytes: 0 };
    let base = superblock.cold_at();
    if media.size().unwrap() == 0 {
        media.set_len(base).unwrap();
    }
    let space = FileSpace::new(media.clone(), &superblock, None, 0);
    Arc::new(DatabaseRegion::new(media.clone(), base, space, Arc::default(), Duration::ZERO).unwrap())
}

fn begin(media: &Arc<SimMedia>) -> (Database, u64) {
    let region = region_of(media);
    let base = region.base();
    (Builder::new().create_with_backend(OffsetBackend(region)).unwrap(), base)
}

/// Writes every third entry anew, and removes some: pages of older commits stay behind.
fn write(database: &Database, round: u8, all: &mut Entries) {
    let mut tx = database.begin_write().unwrap();
    tx.set_quick_repair(true);
    {
        let mut small = tx.open_table(SMALL).unwrap();
        let mut large = tx.open_table(LARGE).unwrap();
        let mut text = tx.open_table(TEXT).unwrap();
        for n in (0..200u8).filter(|n| round == 0 || n % 3 == round % 3) {
            let name = |len: usize| [vec![n], vec![7; len - 1]].concat();
            let short: [u8; 12] = name(12).try_into().unwrap();
            let long: [u8; 16] = name(16).try_into().unwrap();
            let value = |len: usize| vec![n ^ round.wrapping_mul(31); len];
            if round > 0 && n % 9 == 0 {
                small.remove(&short).unwrap();
                all.remove(&("small", name(12)));
                continue;
            }
            small.insert(&short, value(900).as_slice()).unwrap();
            all.insert(("small", name(12)), value(900));
            if n < 60 {
                text.insert(name(700).as_slice(), value(20).as_slice()).unwrap();
                all.insert(("text", name(700)), value(20));
            }
            if n < 6 {
                large.insert(&long, value(30_000).as_slice()).unwrap();
                all.insert(("large", name(16)), value(30_000));
            }
        }
    }
    tx.commit().unwrap();
}

/// Databases with the same entries: one that was closed, and one whose process was killed.
fn databases() -> (Vec<SimMedia>, u64, Entries) {
    let media = Arc::new(SimMedia::default());
    let (database, base) = begin(&media);
    let mut all = Entries::new();
    for round in 0..5 {
        write(&database, round, &mut all);
    }
    let killed = SimMedia::from_image(media.image());
    database.close().unwrap();
    (vec![SimMedia::from_image(media.image()), killed], base, all)
}

/// Pages that redb says are in use, and that hang on no other one.
fn left_over(media: SimMedia, base: u64) -> PageSet {
    let pages = RawPageReader::open(&(Arc::new(media) as Arc<dyn Media>), base).unwrap();
    let mut reached = PageSet::new(pages.header.regions.count);
    for table in pages.tables.values() {
        assert!(table.roots.iter().all(|root| pages.reach(*root, table.widths, &mut reached)));
    }
    pages.unreached(&mut reached).unwrap()
}

/// All pages of the database below its first one, each with its table and its rank there, and where it begins
/// on the medium.
pub fn pages_of(media: &Arc<dyn Media>, base: u64) -> Vec<(String, u64)> {
    let pages = RawPageReader::open(media, base).unwrap();
    let commit = pages.header.commit;
    let system = pages.tables_of(commit.system).unwrap();
    let tables = pages
        .tables
        .iter()
        .chain(&system)
        .map(|(name, table)| (&**name, table.roots[..].to_vec(), table.widths));
    let lists = [("list of tables", commit.data), ("redb's list of tables", commit.system)];
    let lists = lists.map(|(name, root)| (name, Vec::from_iter(root), ANY));
    let mut found = Vec::new();
    for (name, roots, widths) in tables.chain(lists) {
        let mut todo: Vec<_> = roots.into_iter().map(|root| (root, true)).collect();
        while let Some((link, is_root)) = todo.pop() {
            let page = pages.read(&link).unwrap();
            let rank = match Node::parse(&page, widths, link.sum).unwrap() {
                Node::Leaf(_) => "leaf",
                Node::Branch(links) => {
                    todo.extend(links.into_iter().map(|link| (link, false)));
                    if is_root { "root" } else { "branch" }
                }
            };
            let at = base + pages.header.regions.offset(pages.header.regions.span(link.page).unwrap().start);
            found.push((format!("{name}, {rank}"), at));
        }
    }
    found
}

#[test]
fn every_page_in_use_hangs_on_a_root() {
    let (databases, base, _) = databases();
    for media in databases {
        let media = Arc::new(media);
        assert_eq!(left_over(SimMedia::from_image(media.image()), base).next(0), None);
        // Another process goes on, gives space back and is killed.
        let (mut database, _) = begin(&media);
        write(&database, 5, &mut Entries::new());
        database.compact(CompactionMode::Balanced).unwrap();
        write(&database, 6, &mut Entries::new());
        assert_eq!(left_over(SimMedia::from_image(media.image()), base).next(0), None);
    }
}

#[test]
fn a_page_that_cannot_be_read_costs_its_own_entries_and_brings_no_older_ones_back() {
    let (databases, base, all) = databases();
    for (n, media) in databases.into_iter().enumerate() {
        let image = media.image();
        let mut costly = 0;
        let mut tried = 0;
        for at in (base..image.len() as u64).step_by(BLOCK_BYTES as usize).skip(n).step_by(1 + 2 * n) {
            let damaged = SimMedia::from_image(image.clone());
            damaged.make_unreadable(at);
            let mut pages = RawPageReader::open(&(Arc::new(damaged) as Arc<dyn Media>), base).unwrap();
            pages.find_lost(&KINDS);
            let mut found = 0;
            for name in [SMALL.name(), LARGE.name(), TEXT.name()] {
                let mut each = |key: &[u8], value: &[u8]| {
                    assert!(
                        all.get(&(name, key.to_vec())).is_some_and(|known| known == value),
                        "page {at}, {name}"
                    );
                    found += 1;
                    Ok(())
                };
                pages.each(name, &mut each).unwrap();
            }
            assert!(found + 5 >= all.len(), "page {at}: {found} of {}", all.len());
            if found < all.len() {
                costly += 1;
            }
            tried += 1;
        }
        assert!(costly > 20, "{costly} of {tried} pages held entries");
    }
}

/// The entries that a repair finds after the blocks at `lost` have become zeroes.
fn found_without(mut image: Vec<u8>, base: u64, lost: [u64; 2], kinds: &[LeafClassifier]) -> Entries {
    for at in lost {
        image[at as usize..][..BLOCK_BYTES as usize].fill(0);
    }
    let mut pages =
        RawPageReader::open(&(Arc::new(SimMedia::from_image(image)) as Arc<dyn Media>), base).unwrap();
    pages.find_lost(kinds);
    let mut found = Entries::new();
    for (name, _) in kinds {
        let mut note = |key: &[u8], value: &[u8]| {
            assert_eq!(found.insert((*name, key.to_vec()), value.to_vec()), None, "{name} has a key twice");
            Ok(())
        };
        pages.each(name, &mut note).unwrap();
    }
    found
}

#[test]
fn a_lost_root_adds_nothing_to_the_cost_of_another_lost_page_of_any_table() {
    let media = Arc::new(SimMedia::default());
    let (database, base) = begin(&media);
    // Leaves of several blocks, which would seem shorter in a table whose keys have one width.
    let tx = database.begin_write().unwrap();
    for n in 100..103 {
        tx.open_table(TEXT).unwrap().insert(&[n; 700][..], &[n; 9000][..]).unwrap();
    }
    // Keys that differ only at their end make the tree deep.
    for n in 0..60 {
        let key = [&[200; 699][..], &[n]].concat();
        tx.open_table(TEXT).unwrap().insert(&key[..], &[n; 20][..]).unwrap();
    }
    tx.commit().unwrap();
    for round in 0..3 {
        write(&database, round, &mut Entries::new());
    }
    let all = read_by_redb(&database).unwrap();
    let mut pages = pages_of(&(media.clone() as Arc<dyn Media>), base);
    pages.retain(|(kind, _)| KINDS.iter().any(|(name, _)| kind.starts_with(name)));
    // The many leaves of this table are all alike.
    pages.dedup_by(|(next, _), (kind, _)| kind == "small, leaf" && next == kind);
    let roots: Vec<_> = pages.iter().filter(|(kind, _)| kind.ends_with("root")).collect();
    assert!(roots.len() == KINDS.len() && pages.iter().any(|(kind, _)| kind == "text, branch"));
    let mut reversed = KINDS;
    reversed.reverse();
    for (other, other_at) in &pages {
        let alone = found_without(media.image(), base, [*other_at; 2], &KINDS);
        assert_eq!(alone == all, !other.ends_with("leaf"), "{other}");
        for (root, root_at) in &roots {
            for kinds in [KINDS, reversed] {
                let both = found_without(media.image(), base, [*root_at, *other_at], &kinds);
                assert!(both == alone, "{root} and {other}: {} of {}", both.len(), alone.len());
            }
        }
    }
}

fn content_of(media: &SimMedia) -> Vec<u8> {
    let mut content = vec![0; media.size().unwrap() as usize];
    media.read_at(0, &mut content).unwrap();
    content
}

#[test]
fn redb_never_writes_by_a_wrong_page_of_its_books() {
    const PAGE: usize = BLOCK_BYTES as usize;
    let open = || {
        let media = Arc::new(SimMedia::default());
        // Without a cache redb reads every page that it needs.
        let cold = ColdTier::open(region_of(&media), 0).unwrap();
        cold.create_tables().unwrap();
        cold.reopen(|| false).unwrap();
        (media, cold)
    };
    let (media, cold) = open();
    let content = content_of(&media);
    let pages = (cold.region().base() as usize + PAGE..content.len()).step_by(PAGE);
    let used: Vec<usize> = pages.filter(|at| content[*at] != 0).collect();
    let mut refused = 0;
    let mut closed = 0;
    for (to, from) in used.iter().zip(used.iter().cycle().skip(1)) {
        let (media, cold) = open();
        media.write_at(*to as u64, &content[*from..from + PAGE]).unwrap();
        if cold.region().check_system_tables().is_ok() {
            cold.close().unwrap();
            closed += 1;
            continue;
        }
        let before = content_of(&media);
        assert!(cold.compact().unwrap_err().is_damage());
        assert!(cold.close().unwrap_err().is_damage());
        assert!(content_of(&media) == before, "something was written after the page at {to} went wrong");
        refused += 1;
    }
    // Two lists of tables, free pages, freed pages.
    assert!(refused >= 4 && closed > 0, "{refused} refused, {closed} closed");
}

/// All entries, as redb reads them.
fn read_by_redb(database: &Database) -> Result<Entries, redb::Error> {
    use redb::{ReadableDatabase, ReadableTable};
    let tx = database.begin_read()?;
    let mut all = Entries::new();
    macro_rules! read {
        ($table:ident, $name:literal) => {
            for entry in tx.open_table($table)?.iter()? {
                let (key, value) = entry?;
                all.insert(($name, key.value().to_vec()), value.value().to_vec());
            }
        };
    }
    read!(SMALL, "small");
    read!(LARGE, "large");
    read!(TEXT, "text");
    Ok(all)
}

/// This fails if an update of redb changes its pages: either a wrong one passes, or a sound one does not.
#[test]
fn redb_is_refused_each_page_with_a_flipped_bit_and_no_other() {
    let (databases, base, all) = databases();
    for whole in databases {
        let sound = Arc::new(SimMedia::from_image(whole.image()));
        let pages = pages_of(&(sound.clone() as Arc<dyn Media>), base);
        assert_eq!(read_by_redb(&begin(&sound).0).unwrap(), all);
        let ours: Vec<_> =
            pages.iter().filter(|(kind, _)| KINDS.iter().any(|(name, _)| kind.contains(name))).collect();
        assert!(ours.len() > 50);
        for (kind, at) in ours {
            let mut image = whole.image();
            image[*at as usize + 40] ^= 4;
            let region = region_of(&Arc::new(SimMedia::from_image(image)));
            let database = Builder::new().create_with_backend(OffsetBackend(region.clone())).unwrap();
            assert!(read_by_redb(&database).is_err() && region.reads().has_wrong_page(), "{kind} at {at}");
        }
    }
}

/// No parent has its checksum yet, or the parent is cached and never read again.
#[test]
fn a_page_that_was_written_in_this_run_must_read_the_same() {
    let media = Arc::default();
    let region = region_of(&media);
    let database =
        Builder::new().set_cache_size(0).create_with_backend(OffsetBackend(region.clone())).unwrap();
    let value = [0xa7; 900];
    let tx = database.begin_write().unwrap();
    tx.open_table(SMALL).unwrap().insert(&[1; 12], &value[..]).unwrap();
    tx.open_table(LARGE).unwrap();
    tx.open_table(TEXT).unwrap();
    tx.commit().unwrap();
    assert_eq!(read_by_redb(&database).unwrap().len(), 1);

    let at = media.image().windows(value.len()).rposition(|bytes| bytes == value).unwrap();
    media.write_at(at as u64, &[value[0] ^ 1]).unwrap();
    assert!(read_by_redb(&database).is_err() && region.reads().has_wrong_page());
}

/// Without a cache redb reads back the pages of its open transaction, whose checksums it has not computed yet.
#[test]
fn forgotten_checksums_raise_no_false_alarm_within_a_transaction() {
    let region = region_of(&Arc::default());
    let database =
        Builder::new().set_cache_size(0).create_with_backend(OffsetBackend(region.clone())).unwrap();
    let mut all = Entries::new();
    write(&database, 0, &mut all);
    let tx = database.begin_write().unwrap();
    for n in (0..200u8).chain(0..200) {
        region.reads().start_anew(&region.header.lock().unwrap().page[..]);
        tx.open_table(SMALL).unwrap().insert(&[n; 12], &[n; 900][..]).unwrap();
        all.insert(("small", vec![n; 12]), vec![n; 900]);
    }
    tx.commit().unwrap();
    assert_eq!(read_by_redb(&database).unwrap(), all);
}
