//! Operators put messages into a queue, as an export has written them.

use tidegate_model::message::{DeliveryOptions, Message};
use tidegate_model::time::Now;

use super::OperateError;
use crate::Broker;
use crate::dispatch::space::Claim;

impl Broker {
    /// Puts messages into a queue, which is made if need be. Gives how many found their place; the others
    /// wait for another call.
    ///
    /// # Errors
    /// [`OperateError`] says why not even the first one did.
    pub fn import_some(&mut self, name: &str, messages: &[Message], now: Now) -> Result<u64, OperateError> {
        let mut done = 0;
        for message in messages {
            match self.import_one(name, message, now) {
                Ok(()) => done += 1,
                Err(error) if done == 0 => return Err(error),
                Err(_) => break,
            }
        }
        Ok(done)
    }

    fn import_one(&mut self, name: &str, message: &Message, now: Now) -> Result<(), OperateError> {
        if !self.dispatcher.topic_is_valid(message.topic(), true) {
            return Err(OperateError::BadTopic);
        }
        let target = self.operate_target(name, None, message)?;
        let lacks_disk = self.dispatcher.disk_shortage(target, Claim::new(message.size(), None)).is_some();
        if lacks_disk || !self.dispatcher.makes_room_for(target, message) {
            return Err(OperateError::TargetFull);
        }
        let options = DeliveryOptions { qos: message.qos(), ..DeliveryOptions::default() };
        self.dispatcher.join_from_elsewhere(target, message, &options, now);
        Ok(())
    }
}
