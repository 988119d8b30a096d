//! `age_max` in `[queue]`, `[[queue_rule]]` and `[[queue_def]]`.

use super::Case;

fn named_limits(text: &str) -> Vec<String> {
    let loaded = Case::new(text).load().unwrap();
    let queues =
        loaded.queues_in_effect().into_iter().map(|queue| format!("{}: {}", queue.name, queue.limits));
    queues.chain(loaded.age_notices()).collect()
}

#[test]
fn the_limits_are_named_with_their_exceptions_and_without_those_that_are_inherited() {
    let text = "queue.age_max = '7d'
        [[queue_rule]]\nclient = 'archive-*'\nage_max = 'never'
        [[queue_rule]]\nclient = 'archive-covered'\nage_max = '1d'
        [[queue_rule]]\nclient = '*-panel'\nage_max = '1m'
        [[queue_rule]]\nclient = 'inherits'\nmessages_max = 5
        [[queue_def]]\nname = 'jobs'\nage_max = '90s'\ndead_letter = 'failed'
        [[queue_def]]\nname = 'failed'
        [[queue_def]]\nname = 'dead-letters'\nage_max = '7d'";
    let expected = [
        "dead-letters: at most 7 days",
        "failed: no age limit",
        "jobs: at most 90 seconds",
        "age_max is never for the queues of the client \"archive-*\"",
        "age_max is 1 minute for the queues of the client \"*-panel\", unless another rule comes first",
        "age_max is 7 days for all other queues except dead-letter queues",
    ];
    assert_eq!(named_limits(text), expected);
}

#[test]
fn no_limit_is_named_if_there_is_none() {
    assert_eq!(named_limits("[[queue_def]]\nname = 'jobs'\nage_max = 'never'"), [""; 0]);
}

#[test]
fn a_pattern_gives_a_dead_letter_queue_no_limit() {
    let limits = Case::new("[[queue_def]]\nname = 'dead*'\nage_max = '1h'").settings().limits;
    let of = |name| limits.queue_def(name).limits.age_secs_max;
    assert_eq!([of("dead-letters"), of("deadlines")], [None, Some(3600)]);
}

#[test]
fn a_limit_that_would_end_each_message_at_once_or_lacks_its_unit_is_refused_with_its_place() {
    for value in ["'0s'", "'500ms'", "7", "'unlimited'"] {
        let complaint = Case::new(&format!("[[queue_rule]]\nclient = 'a'\nage_max = {value}")).complaint();
        assert!(complaint.contains("t.toml:3") && complaint.contains("age_max"), "{value}: {complaint}");
    }
}
