//! Files for backlogs of which a part cannot be read: what lies beside it is kept, and what is lost is
//! counted.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::storage::*;

use super::backlogs::*;
use super::salvage::pages_by_kind;
use super::support::*;
use crate::StoreOptions;
use crate::backlogs::BacklogOptions;
use crate::media::simulated::SimMedia;

const TOTAL: u64 = 1500;

fn beside(card: &Arc<SimMedia>) -> StoreOptions {
    let mut options = options("simulated".as_ref());
    let place = Arc::new(SimPlace(card.clone()));
    options.wal_bytes = 256 << 10;
    options.backlogs = vec![BacklogOptions { name: "card".into(), place, disk_bytes_max: None }];
    options
}

fn start(own: &Arc<SimMedia>, card: &Arc<SimMedia>) -> Driver {
    let mut run = Driver::open_on(own.clone(), beside(card)).unwrap();
    if run.recovered.queues.is_empty() {
        run.commit([IMAGES, ORDERS].map(|queue| Op::CreateQueue { queue: QueueId(queue) }).into());
    }
    run.commit(vec![Op::Place { queue: QueueId(IMAGES), backlog: 0 }]);
    run
}

/// Some sectors of every kind that the file has.
fn sectors(whole: &SimMedia) -> BTreeMap<String, Vec<u64>> {
    let mut all = pages_by_kind(whole);
    for places in all.values_mut() {
        places.truncate(2);
    }
    all
}

/// What the queue has left after a sector of its file could not be read, and two starts.
fn left_without(own: &[u8], card: &[u8], sector: u64) -> u64 {
    let [own, card] = [own, card].map(|image| Arc::new(SimMedia::from_image(image.to_vec())));
    card.make_unreadable(sector);
    // The reader meets the sector, or the next checkpoint does.
    let mut run = start(&own, &card);
    run.read_all(IMAGES, 1);
    run.commit(vec![settle(IMAGES, 1, 10, 10 * size())]);
    run.store.close().unwrap();
    let mut run = start(&own, &card);
    assert_eq!(why(&run), None, "sector {sector}");
    assert_eq!(numbers_of(&mut run, ORDERS).len() as u64, TOTAL);
    let found = numbers_of(&mut run, IMAGES);
    let counted = run.recovered.queues.iter().find(|queue| queue.queue.0 == IMAGES).unwrap().messages;
    assert_eq!(found.len() as u64, counted);
    // The queue goes on, and can be emptied.
    fill(&mut run, TOTAL + 1..TOTAL + 201);
    run.commit(found.iter().map(|seq| settle(IMAGES, *seq, 1, size())).collect());
    run.store.close().unwrap();
    let mut run = start(&own, &card);
    assert_eq!(why(&run), None, "sector {sector}");
    assert_eq!(numbers_of(&mut run, IMAGES), (TOTAL + 1..TOTAL + 201).collect::<Vec<_>>());
    assert_eq!(problems(&run), Vec::<String>::new());
    counted
}

#[test]
#[ignore = "slow"]
fn a_sector_of_a_second_file_that_cannot_be_read_costs_what_it_held_and_no_more() {
    let own = Arc::new(SimMedia::default());
    let card = Arc::new(SimMedia::default());
    let mut run = start(&own, &card);
    fill(&mut run, 1..TOTAL + 1);
    run.store.close().unwrap();
    let own = own.image();
    let image = card.image();
    let all = TOTAL - 10;
    let mut costly = 0;
    for (kind, sectors) in sectors(&card) {
        for sector in sectors {
            let left = left_without(&own, &image, sector);
            eprintln!("{kind}: {left} of {all}");
            let may_cost = if ["body, leaf", "segment, leaf"].contains(&&*kind) { 310 } else { 0 };
            assert!(left + may_cost >= all, "{kind}, sector {sector}: {left} of {all} are left");
            if left < all {
                costly += 1;
            }
        }
    }
    assert!(costly > 0, "no sector held anything");
}

#[test]
fn an_unreadable_system_page_after_a_kill_does_not_undo_the_last_checkpoint_of_a_second_file() {
    let folder = tempfile::tempdir().unwrap();
    let own = Arc::new(SimMedia::default());
    let card = Arc::new(SimMedia::default());
    let mut run = start(&own, &card);
    fill(&mut run, 1..51);
    // A backup begins with a checkpoint.
    run.store.tools().backup(&folder.path().join("backup"), &crate::BackupPasswords::Unknown).unwrap();
    let [own, card] = [own, card].map(|media| Arc::new(media.after_kill()));
    card.make_unreadable(pages_by_kind(&card)["redb's list of tables, leaf"][0]);
    assert_eq!(numbers_of(&mut start(&own, &card), IMAGES), Vec::from_iter(1..51));
}
