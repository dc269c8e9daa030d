//! The part of a survey that a user asks for and may see.

use std::collections::HashMap;

use super::Survey;
use super::servers::{NO_DATA_QUORUM, NO_QUORUM, OVER_QUOTA};
use super::symptoms::RECURRING;
use crate::objects::{INGRESS, KINDS};
use crate::report::{Counts, PROBE_FAILING, Problem, Report};

/// The right to list this resource shows the machines. That on nodes would include every agent.
pub(crate) const COMPONENTS: &str = "componentstatuses";
/// Further problems are only counted.
const PROBLEMS_MAX: usize = 500;

pub(crate) struct Scope<'a> {
    pub(crate) namespace: Option<&'a str>,
    /// `KIND/NAME` of its workloads, separated by commas.
    pub(crate) application: Option<&'a str>,
    /// By group, resource and namespace.
    pub(crate) may_list: &'a dyn Fn(&str, &str, &str) -> bool,
}

impl Scope<'_> {
    /// Messages quote pods, so every kind also needs the right on them.
    fn includes(&self, namespace: &str, kind: &str) -> bool {
        let row = KINDS.iter().chain([&INGRESS]).find(|row| row.0 == kind);
        self.namespace.is_none_or(|wanted| wanted == namespace)
            && (self.may_list)("", "pods", namespace)
            && row.is_none_or(|(_, group, resource)| (self.may_list)(group, resource, namespace))
    }

    /// A general rule quotes an object of any kind, or its Events.
    fn may_see_source(&self, survey: &Survey, problem: &Problem) -> bool {
        let may_list =
            |group, resource| (self.may_list)(group, resource, &problem.subject.namespace);
        let source = survey
            .resources
            .get(&(problem.subject.clone(), problem.reason.clone()));
        source.is_none_or(|(group, resource)| may_list(group, resource))
            && (![RECURRING, PROBE_FAILING].contains(&&*problem.reason) || may_list("", "events"))
    }

    pub(crate) fn report(&self, survey: &Survey) -> Report {
        let has_cluster = self.namespace.is_none() && (self.may_list)("", COMPONENTS, "");
        let mut counts = Counts::default();
        for ((namespace, kind), count) in &survey.counts {
            let sum = match *kind {
                _ if !self.includes(namespace, kind) => continue,
                "Database" => &mut counts.databases,
                "Trigger" => &mut counts.triggers,
                _ => &mut counts.applications,
            };
            sum.total += count.total;
            sum.failing += count.failing;
        }
        let mut included = HashMap::new();
        let visible = survey.problems.iter().filter(|problem| {
            let (namespace, kind) = (&problem.subject.namespace, &problem.subject.kind);
            match problem.reason.as_str() {
                NO_QUORUM | OVER_QUOTA => true,
                NO_DATA_QUORUM => has_cluster || counts.databases.total + counts.triggers.total > 0,
                _ if namespace.is_empty() => has_cluster,
                _ => {
                    self.application.is_none_or(|wanted| {
                        problem
                            .applications
                            .iter()
                            .any(|one| wanted.split(',').any(|wanted| one == wanted))
                    }) && *included
                        .entry((namespace, kind))
                        .or_insert_with(|| self.includes(namespace, kind))
                }
            }
        });
        let visible =
            Vec::from_iter(visible.filter(|problem| self.may_see_source(survey, problem)));
        let mut problems = select(&visible);
        for problem in &mut problems {
            if !has_cluster && problem.subject.namespace.is_empty() {
                problem.remedy = "`euston status` shows an administrator the cause".to_owned();
            }
        }
        Report {
            healthy: !problems.iter().any(Problem::is_failure),
            server: survey.server.clone(),
            omitted: visible.len() - problems.len(),
            problems,
            counts,
            cluster: has_cluster.then(|| survey.cluster.clone()),
            can_stop: survey.verdict.clone(),
        }
    }
}

/// At most [`PROBLEMS_MAX`], in their order. Repetitions of a reason in a namespace are omitted first, so that they hide no other problem.
fn select(all: &[&Problem]) -> Vec<Problem> {
    let mut seen = HashMap::new();
    let mut ranked = Vec::from_iter(all.iter().enumerate().map(|(index, problem)| {
        let count = seen
            .entry((&problem.subject.namespace, &problem.reason))
            .or_insert(0_usize);
        *count += 1;
        (*count, index)
    }));
    ranked.sort_unstable();
    ranked.truncate(PROBLEMS_MAX);
    ranked.sort_unstable_by_key(|(_, index)| *index);
    Vec::from_iter(ranked.iter().map(|(_, index)| all[*index].clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Severity, Subject};

    #[test]
    fn many_failures_of_one_namespace_hide_no_other_problem() {
        let failure = |namespace| {
            Subject::new(namespace, "Ingress", "web").problem(Severity::Failure, "Missing", "", "")
        };
        let (repeated, other) = (failure("a"), failure("b"));
        let warning = Subject::cluster().problem(Severity::Warning, "ClockSkew", "", "");
        let mut all = vec![&repeated; 2 * PROBLEMS_MAX];
        all.extend([&other, &warning]);
        assert_eq!(select(&all)[PROBLEMS_MAX - 3..], [repeated, other, warning]);
    }
}
