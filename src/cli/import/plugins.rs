//! What Mosquitto 2.1 ships as plugins, and its dashboard.
//!
//! The plugins for passwords and for the ACL are rewritten into the options that they replace, so the other
//! files see only `password_file` and `acl_file`. The lines of other plugins stay, and `access` judges them.

use super::report::ImportReport;
use super::source::{ConfSection, OptionLine, ParsedConf, PluginConfig};

/// The file names of Mosquitto's password and ACL plugins, each with the equivalent mosquitto.conf option.
/// The plugin takes its file in `plugin_opt_` plus that option's name.
const REPLACED: [(&str, &str); 2] =
    [("mosquitto_password_file", "password_file"), ("mosquitto_acl_file", "acl_file")];
const SQLITE: &str = "mosquitto_persist_sqlite";

/// Replaces the password and ACL plugins with options, and removes the SQLite plugin and the dashboard.
pub fn rewrite(source: &mut ParsedConf, report: &mut ImportReport) {
    leave_out_dashboards(source, report);
    for plugin in source.plugins.clone() {
        let uses = uses(source, &plugin);
        if let Some((_, option)) = REPLACED.iter().find(|(file, _)| *file == plugin.file_name()) {
            replace(source, &plugin, option, &uses, report);
        } else if plugin.file_name() == SQLITE {
            for line in uses.iter().map(|(_, line)| line).chain([&plugin.head]) {
                report.void(line.id, "tidegate has its own store");
                source.remove(line.id);
            }
            source.sqlite = Some(plugin);
        }
    }
}

/// Removes the listeners with `protocol http_api`, which serve no devices. Removes none if no other listener
/// opens, because the default listener would then open and admit anonymous clients.
fn leave_out_dashboards(source: &mut ParsedConf, report: &mut ImportReport) {
    let is_dashboard = |listener: &ConfSection| {
        listener.head.is_some() && listener.get("protocol").is_some_and(|line| line.value == "http_api")
    };
    // Keep the dashboards if no other listener opens: the default one would, and admit anonymous clients.
    if !source.listeners.iter().any(|listener| listener.opens() && !is_dashboard(listener)) {
        return;
    }
    for dashboard in source.listeners.extract_if(.., |listener| is_dashboard(listener)) {
        for line in dashboard.lines() {
            report.void(line.id, "it belongs to Mosquitto's dashboard");
        }
        if let Some(head) = &dashboard.head {
            report.dropped(head.id, "Mosquitto's dashboard is not served; for the web UI, set admin.http");
        }
    }
}

/// The lines that put the plugin into use, each with the index of its listener. `None`: all listeners.
fn uses(source: &ParsedConf, plugin: &PluginConfig) -> Vec<(Option<usize>, OptionLine)> {
    let is_use = |line: &&OptionLine| match plugin.name() {
        Some(name) => line.name == "plugin_use" && line.value == name,
        None => line.id == plugin.head.id,
    };
    let common = source.general.lines().iter().chain(source.security.lines());
    let mut found: Vec<_> = common.filter(is_use).map(|line| (None, line.clone())).collect();
    for (index, listener) in source.listeners.iter().enumerate() {
        found.extend(listener.lines().iter().filter(is_use).map(|line| (Some(index), line.clone())));
    }
    found
}

/// Replaces a password or ACL plugin with the equivalent `option`, `password_file` or `acl_file`. `uses` has
/// the lines that enable the plugin, each with its listener's index, or `None` for all listeners. A line that
/// cannot be replaced keeps the gateway from starting.
fn replace(
    source: &mut ParsedConf,
    plugin: &PluginConfig,
    option: &'static str,
    uses: &[(Option<usize>, OptionLine)],
    report: &mut ImportReport,
) {
    let Some(given) = plugin.option(option) else {
        return report.lost(plugin.head.id, format!("add plugin_opt_{option} behind it"));
    };
    for earlier in plugin.lines_of(option).filter(|line| line.value != given.value) {
        let last = report.place(given.id);
        let what = format!("no effect: as in Mosquitto, {last} replaces it for all listeners of its plugin");
        report.warns(earlier.id, format!("{what}; merge the files, or give each a plugin_load of its own"));
    }

    let replacement = OptionLine { name: option, ..given.clone() };
    report.void(given.id, format!("it counts as {option}"));
    report.void(plugin.head.id, format!("it counts as {option}"));
    for (listener, line) in uses {
        if let Some(index) = listener {
            if line.name == "plugin_use" && source.listeners[*index].head.is_none() {
                report.lost(line.id, "move it behind a `listener` line");
                continue;
            }
            // Give each listener its own access options: `plugin_use` is per listener even without
            // `per_listener_settings`.
            source.give_access_to_listeners(report);
        }
        let sections: Vec<&mut ConfSection> = match listener {
            Some(index) => vec![&mut source.listeners[*index]],
            None if source.per_listener && !source.listeners.is_empty() => {
                source.listeners.iter_mut().collect()
            }
            None => vec![&mut source.security],
        };
        let has_another =
            |section: &ConfSection| section.get(option).is_some_and(|own| own.value != given.value);
        if sections.iter().any(|section| has_another(section)) {
            report.lost(line.id, format!("its listener has another {option} already; merge the two files"));
            continue;
        }
        for section in sections {
            section.add_unless_given(&replacement);
        }
        report.carried(line.id, "");
        source.remove(line.id);
    }
}
