//! Asks the gateway on a thread of its own, so that keys are heard while it is slow or far away.
//!
//! Bound: [`ERRANDS_MAX`].

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::app::{Deed, Subject};
use super::screen::{Look, Source, Wish};

/// Errands that wait.
const ERRANDS_MAX: usize = 8;

/// What is asked.
#[derive(Clone, Debug)]
pub enum Errand {
    /// Another look.
    Look(Wish),
    /// All that is known of one of them.
    Closer(Subject),
    /// Something is to be done.
    Do(Deed),
}

/// What came of it.
#[derive(Debug)]
pub enum Answer {
    /// What was seen, or why nothing was.
    Look(anyhow::Result<Box<Look>>),
    /// To be read.
    Closer(String),
    /// A sentence.
    Done(String),
}

/// The thread.
#[derive(Debug)]
pub struct Worker {
    errands: SyncSender<Errand>,
    answers: Receiver<Answer>,
    under_way: usize,
}

impl Worker {
    /// Starts it. It ends with the process, or when its gateway has answered for the last time.
    pub fn start(mut source: Source) -> Self {
        let (errands, all) = sync_channel(ERRANDS_MAX);
        let (tell, answers) = sync_channel(ERRANDS_MAX);
        std::thread::spawn(move || {
            for errand in all {
                let answer = match errand {
                    Errand::Look(wish) => Answer::Look(source.look(&wish).map(Box::new)),
                    Errand::Closer(subject) => Answer::Closer(source.closer(&subject)),
                    Errand::Do(deed) => Answer::Done(source.carry_out(&deed)),
                };
                if tell.send(answer).is_err() {
                    return;
                }
            }
        });
        Self { errands, answers, under_way: 0 }
    }

    /// Hands over an errand; `false`: too many wait.
    pub fn ask(&mut self, errand: Errand) -> bool {
        let is_taken = self.errands.try_send(errand).is_ok();
        self.under_way += usize::from(is_taken);
        is_taken
    }

    /// An answer is to come.
    pub fn is_busy(&self) -> bool {
        self.under_way > 0
    }

    /// The next answer, if it is there.
    pub fn answer(&mut self) -> Option<Answer> {
        let answer = self.answers.try_recv().ok()?;
        self.under_way -= 1;
        Some(answer)
    }
}
