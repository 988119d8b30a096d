//! `age_max` in `[queue]`, `[[queue_rule]]` and `[[queue_def]]`.

use super::Case;

fn named_limits(text: &str) -> Vec<String> {
    Case::new(text).settings().limits.age_limits().iter().map(ToString::to_string).collect()
}

#[test]
fn the_limits_are_named_with_their_exceptions_and_without_those_that_are_inherited() {
    let text = "queue.age_max = '7d'
        [[queue_rule]]\nclient = '$bridge/*:high'\nage_max = 'never'
        [[queue_rule]]\nclient = 'inherits'\nmessages_max = 5
        [[queue_def]]\nname = 'jobs'\nage_max = '90s'\ndead_letter = 'failed'
        [[queue_def]]\nname = 'failed'
        [[queue_def]]\nname = 'dead-letters'\nage_max = '7d'";
    let expected = [
        "age_max is never for the queues of the client \"$bridge/*:high\"",
        "age_max is 90s for the named queue \"jobs\"",
        "age_max is never for the named queue \"failed\"",
        "age_max is 7d for the named queue \"dead-letters\"",
        "age_max is 7d for all other queues except dead-letter queues",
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
    let of = |name| limits.age_secs_max_of(name, &limits.queue_defs[0]);
    assert_eq!([of("dead-letters"), of("deadlines")], [None, Some(3600)]);
}

#[test]
fn a_limit_that_would_end_each_message_at_once_or_lacks_its_unit_is_refused_with_its_place() {
    for value in ["'0s'", "'500ms'", "7", "'unlimited'"] {
        let complaint = Case::new(&format!("[[queue_rule]]\nclient = 'a'\nage_max = {value}")).complaint();
        assert!(complaint.contains("t.toml:3") && complaint.contains("age_max"), "{value}: {complaint}");
    }
}
