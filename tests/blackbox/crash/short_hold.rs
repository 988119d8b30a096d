//! A producer that waits for each RECEIPT gets it from a quick worker, without a write. Once the worker
//! hangs, the RECEIPT must mean the disk again.

use crate::harness::{Gateway, GatewayOptions, PATIENCE, eventually};
use crate::stomp::client::{Stomp, drain};

/// Jobs between two looks at the status.
const JOBS_IN_A_ROW: usize = 10;

fn unwritten(gateway: &Gateway) -> u64 {
    gateway.status()["traffic"]["events"]["settled_before_write"].as_u64().unwrap_or(0)
}

/// Sends one job, which the worker acknowledges at once, and waits for its RECEIPT.
fn pass_job(producer: &mut Stomp, worker: &mut Stomp) {
    producer.send("SEND\ndestination:/queue/jobs\nreceipt:r\n\nquick\0");
    let job = worker.message();
    worker.send(format!("ACK\nid:{}\n\n\0", job.header("ack")));
    producer.receipt("r");
}

#[test]
fn a_job_that_a_quick_worker_leaves_unacknowledged_survives_a_kill_after_its_receipt() {
    let folder = tempfile::tempdir().unwrap();
    let Some(options) = GatewayOptions::new().slow_syncs(folder.path()) else { return };
    let mut gateway = options.start();
    for turn in 0..3 {
        let mut producer = Stomp::open(gateway.stomp_address());
        let mut worker = Stomp::open(gateway.stomp_address());
        worker.subscribe("s", "jobs", "client-individual");
        eventually("a job that is done before its write", PATIENCE, || {
            for _ in 0..JOBS_IN_A_ROW {
                pass_job(&mut producer, &mut worker);
            }
            if unwritten(&gateway) > 0 { Ok(()) } else { Err("each job was written".to_owned()) }
        });

        pass_job(&mut producer, &mut worker);
        let last = format!("last of turn {turn}");
        producer.put("jobs", &last);
        gateway.kill();
        gateway.restart();

        assert_eq!(drain(gateway.stomp_address(), "jobs").last(), Some(&last));
    }
}
