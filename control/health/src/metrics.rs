//! A survey in the Prometheus text format. All label values are constants, so none needs escaping.

use std::collections::BTreeMap;

use crate::rules::Survey;

pub(crate) fn encode(survey: &Survey) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for problem in &survey.problems {
        let scope = if problem.subject.namespace.is_empty() {
            "cluster"
        } else {
            "namespace"
        };
        *counts
            .entry((&problem.reason, scope, problem.severity.as_str()))
            .or_default() += 1;
    }
    let problems = counts.iter().map(|((reason, scope, level), count)| {
        format!(r#"{{level="{level}",reason="{reason}",scope="{scope}"}} {count}"#)
    });
    let cluster = &survey.cluster;
    let groups = [
        ("store", Some(&cluster.store)),
        ("data-log", cluster.data_log.as_ref()),
    ];
    let groups = groups
        .iter()
        .filter_map(|(name, group)| Some(format!(r#"{{group="{name}"}} {}"#, (*group)?.tolerates)));
    let mut text = String::new();
    for (name, help, samples) in [
        (
            "problems",
            "Problems that `euston status` reports.",
            Vec::from_iter(problems),
        ),
        (
            "tolerated_failures",
            "Servers that a Raft group can lose now.",
            groups.collect(),
        ),
    ] {
        let name = format!("euston_health_{name}");
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        text.extend(samples.iter().map(|sample| format!("{name}{sample}\n")));
    }
    text
}
