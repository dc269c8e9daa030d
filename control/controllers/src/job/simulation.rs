//! Simulates Jobs with injected faults: random pod results, user interference, stale caches, and
//! controller crashes at any write. No pod may ever be lost or counted twice, and the Job must
//! finish.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

use super::backoff::Backoff;
use super::indexes::Indexes;
use super::plan::{Plan, PodToCreate, plan};
use super::pod::{COMPLETION_INDEX, INDEX_FAILURES, TRACKING, index, is_tracked};
use super::testing::{job, pod};
use super::wanted::finished;
use crate::pods;
use crate::pods::tests::at;

/// A seeded generator, so that failures can be reproduced.
struct SeededRng(SplitMix64);

impl SeededRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    fn one_in(&mut self, chance: u64) -> bool {
        self.below(chance) == 0
    }
}

type Pods = BTreeMap<String, Arc<Pod>>;

/// The controller crashed, or the API rejected a write.
struct Stopped;

struct World {
    seed: u64,
    dice: SeededRng,
    second: i64,
    serial: u32,
    /// Every version of the object, oldest first. A cache is an index into this list.
    jobs: Vec<Job>,
    pods: Vec<Pods>,
    /// The versions in the controller's caches, and those that they must reach before it plans.
    job_copy: usize,
    pod_copy: usize,
    job_fence: usize,
    pod_fence: usize,
    backoff: Option<Backoff>,
    /// All UIDs that were ever recorded in the status.
    named: HashSet<String>,
    /// The controller crashes after one in this many writes.
    mortality: u64,
}

impl World {
    fn new(seed: u64, words: &str) -> Self {
        Self {
            seed,
            dice: SeededRng(SplitMix64::seed_from_u64(seed)),
            second: 0,
            serial: 0,
            jobs: vec![job(words)],
            pods: vec![Pods::new()],
            job_copy: 0,
            pod_copy: 0,
            job_fence: 0,
            pod_fence: 0,
            backoff: None,
            named: HashSet::new(),
            mortality: 12,
        }
    }

    fn job(&self) -> &Job {
        self.jobs.last().unwrap()
    }

    fn now(&self) -> &Pods {
        self.pods.last().unwrap()
    }

    /// Replaces a pod, or removes it for `None`. A terminating pod is removed once it is finished
    /// and untracked.
    fn put(&mut self, name: &str, pod: Option<Pod>) {
        let mut pods = self.now().clone();
        let stays = pod
            .filter(|pod| !pods::is_terminating(pod) || is_tracked(pod) || !pods::is_finished(pod));
        match stays {
            Some(pod) => drop(pods.insert(name.to_owned(), Arc::new(pod))),
            None => drop(pods.remove(name)),
        }
        self.pods.push(pods);
    }

    /// Called after each write. Randomly crashes the controller.
    fn survives(&mut self) -> Result<(), Stopped> {
        if self.dice.one_in(self.mortality) {
            // The next controller relists everything and has no in-memory state.
            self.job_copy = self.jobs.len() - 1;
            self.pod_copy = self.pods.len() - 1;
            (self.job_fence, self.pod_fence) = (0, 0);
            self.backoff = None;
            return Err(Stopped);
        }
        Ok(())
    }

    fn reconcile(&mut self) {
        // Caches advance at random but never go back.
        for (copy, len) in [
            (&mut self.job_copy, self.jobs.len()),
            (&mut self.pod_copy, self.pods.len()),
        ] {
            let missing = (len - 1 - *copy) as u64;
            *copy += self.dice.below(missing + 1) as usize;
        }
        if self.job_copy < self.job_fence || self.pod_copy < self.pod_fence {
            return;
        }
        let seen = self.jobs[self.job_copy].clone();
        if finished(&seen).is_some() {
            return;
        }
        let pods: Vec<Arc<Pod>> = self.pods[self.pod_copy].values().cloned().collect();
        let plan = plan(&seen, &pods, self.backoff, at(self.second));
        let _ = self.carry_out(&seen, plan);
    }

    fn carry_out(&mut self, seen: &Job, plan: Plan) -> Result<(), Stopped> {
        for birth in &plan.create {
            self.create(birth);
            self.pod_fence = self.pods.len() - 1;
            self.survives()?;
        }
        for (doomed, uncounted) in [(&plan.discard, true), (&plan.stop, false)] {
            for pod in doomed {
                if uncounted {
                    let name = pod.metadata.name.as_ref().unwrap();
                    if self
                        .now()
                        .get(name)
                        .is_none_or(|now| !Arc::ptr_eq(now, pod))
                    {
                        return Err(Stopped); // a conflict
                    }
                    self.let_go(pod, false);
                    self.survives()?;
                }
                self.delete(pod.metadata.name.as_ref().unwrap());
                self.pod_fence = self.pods.len() - 1;
                self.survives()?;
            }
        }
        if seen.status.as_ref() != Some(&plan.status) {
            if seen.metadata.resource_version != self.job().metadata.resource_version {
                return Err(Stopped); // a conflict
            }
            self.store(&plan);
            self.job_fence = self.jobs.len() - 1;
            self.survives()?;
        }
        self.backoff = Some(plan.backoff);
        for pod in &plan.let_go {
            self.let_go(pod, true);
            self.survives()?;
        }
        Ok(())
    }

    fn store(&mut self, plan: &Plan) {
        let mut job = self.job().clone();
        let uncounted = plan
            .status
            .uncounted_terminated_pods
            .clone()
            .unwrap_or_default();
        for uid in uncounted
            .succeeded
            .into_iter()
            .chain(uncounted.failed)
            .flatten()
        {
            let before = job
                .status
                .as_ref()
                .and_then(|s| s.uncounted_terminated_pods.clone())
                .unwrap_or_default();
            let still = before
                .succeeded
                .into_iter()
                .chain(before.failed)
                .flatten()
                .any(|known| known == uid);
            assert!(
                self.named.insert(uid.clone()) || still,
                "seed {}: {uid} is counted twice",
                self.seed
            );
        }
        job.status = Some(plan.status.clone());
        self.edit(job);
    }

    fn edit(&mut self, mut job: Job) {
        job.metadata.resource_version = Some(self.jobs.len().to_string());
        self.jobs.push(job);
    }

    fn create(&mut self, birth: &PodToCreate) {
        self.serial += 1;
        let name = format!("p{}", self.serial);
        let mut new = Pod::clone(&pod(&name));
        new.metadata.creation_timestamp = Some(Time(at(self.second)));
        let annotations = new.metadata.annotations.get_or_insert_default();
        if let Some(index) = birth.index {
            annotations.insert(COMPLETION_INDEX.to_owned(), index.to_string());
        }
        if let Some((failures, _)) = birth.failures {
            annotations.insert(INDEX_FAILURES.to_owned(), failures.to_string());
        }
        self.put(&name, Some(new));
    }

    fn delete(&mut self, name: &str) {
        if let Some(pod) = self.now().get(name) {
            let mut pod = Pod::clone(pod);
            pod.metadata
                .deletion_timestamp
                .get_or_insert(Time(at(self.second)));
            self.put(name, Some(pod));
        }
    }

    /// Takes the finalizer off; what is `counted` must be in the status by then.
    fn let_go(&mut self, pod: &Pod, counted: bool) {
        let name = pod.metadata.name.clone().unwrap();
        let Some(now) = self.now().get(&name).filter(|pod| is_tracked(pod)) else {
            return;
        };
        let mut pod = Pod::clone(now);
        let status = self.job().status.as_ref().unwrap();
        let done = Indexes::parse(
            status.completed_indexes.as_deref().unwrap_or_default(),
            i32::MAX,
        );
        let known =
            self.named.contains(&name) || index(&pod).is_some_and(|index| done.contains(index));
        // Pods stopped after the Job succeeded are not counted.
        let needless = super::held(self.job().status.as_ref(), "SuccessCriteriaMet").is_some()
            && pods::is_terminating(&pod);
        assert!(
            !counted || known || needless,
            "seed {}: {name} is lost",
            self.seed
        );
        pod.metadata
            .finalizers
            .as_mut()
            .unwrap()
            .retain(|finalizer| finalizer != TRACKING);
        self.put(&name, Some(pod));
    }

    /// Applies a random event to a pod or to the Job.
    fn happen(&mut self, failures: u64) {
        self.second += self.dice.below(4) as i64;
        let names: Vec<String> = self.now().keys().cloned().collect();
        if names.is_empty() {
            return;
        }
        let name = names[self.dice.below(names.len() as u64) as usize].clone();
        if self.dice.one_in(25) {
            return self.delete(&name);
        }
        let mut pod = Pod::clone(&self.now()[&name]);
        if pods::is_finished(&pod) || self.dice.one_in(2) {
            return;
        }
        let fails = pods::is_terminating(&pod) || self.dice.below(100) < failures;
        let phase = if fails { "Failed" } else { "Succeeded" };
        pod.status.as_mut().unwrap().phase = Some(phase.to_owned());
        self.put(&name, Some(pod));
    }

    fn interfere(&mut self) {
        let mut job = self.job().clone();
        let spec = job.spec.as_mut().unwrap();
        if self.dice.one_in(2) {
            spec.suspend = Some(!spec.suspend.unwrap_or_default());
        } else {
            spec.parallelism = Some(1 + self.dice.below(4) as i32);
        }
        self.edit(job);
    }

    /// Runs until the Job has finished, and a little longer.
    fn run(mut self, failures: u64, meddling: bool) -> Job {
        let most = self.job().spec.as_ref().unwrap().parallelism.unwrap() as usize;
        for step in 0..20_000 {
            match self.dice.below(3) {
                0 => self.happen(failures),
                _ => self.reconcile(),
            }
            if meddling && step < 300 && self.dice.one_in(30) {
                self.interfere();
            }
            if meddling && step == 300 {
                let mut job = self.job().clone();
                job.spec.as_mut().unwrap().suspend = Some(false);
                self.edit(job);
            }
            let active = self
                .now()
                .values()
                .filter(|pod| pods::is_active(pod))
                .count();
            assert!(
                meddling || active <= most,
                "seed {}: {active} pods run, not {most}",
                self.seed
            );
            if finished(self.job()).is_some() {
                self.check_end();
                return self.jobs.pop().unwrap();
            }
        }
        panic!(
            "seed {}: the Job does not end: {:?} {:?}",
            self.seed,
            self.job().status,
            self.now().keys()
        );
    }

    fn check_end(&self) {
        let seed = self.seed;
        assert!(
            !self.now().values().any(|pod| is_tracked(pod)),
            "seed {seed}: a pod is held for ever"
        );
        let job = self.job();
        let status = job.status.as_ref().unwrap();
        let indexed = job.spec.as_ref().unwrap().completion_mode.is_some();
        let succeeded = status.succeeded.filter(|_| !indexed).unwrap_or_default();
        let counted = succeeded + status.failed.unwrap_or_default();
        assert_eq!(
            counted as usize,
            self.named.len(),
            "seed {seed}: {status:?}"
        );
    }
}

fn run_all(words: &str, failures: u64, meddling: bool, expect: &[&str]) {
    let mut seen = HashSet::new();
    for seed in 0..20 {
        let job = World::new(seed, words).run(failures, meddling);
        let end = finished(&job).unwrap();
        let reason = end.reason.clone().unwrap();
        assert!(
            expect.contains(&reason.as_str()),
            "seed {seed}, {words}: {reason}"
        );
        seen.insert(reason);
    }
    assert_eq!(seen.len(), expect.len(), "{words}: only {seen:?}");
}

#[test]
fn whatever_dies_when_no_pod_is_counted_twice_or_lost() {
    run_all(
        "completions=6 parallelism=3 backoffLimit=1000",
        20,
        false,
        &["CompletionsReached"],
    );
    run_all(
        "completions=6 parallelism=3 backoffLimit=2",
        30,
        false,
        &["CompletionsReached", "BackoffLimitExceeded"],
    );
    run_all(
        "completions=6 parallelism=3 backoffLimit=1000",
        20,
        true,
        &["CompletionsReached"],
    );
    run_all(
        "endless parallelism=3 backoffLimit=1000",
        20,
        false,
        &["CompletionsReached"],
    );
}

#[test]
fn whatever_dies_when_every_index_gets_its_turn() {
    run_all(
        "indexed completions=6 parallelism=3 backoffLimit=1000",
        20,
        false,
        &["CompletionsReached"],
    );
    run_all(
        "indexed completions=6 parallelism=3 backoffLimit=1000",
        20,
        true,
        &["CompletionsReached"],
    );
    run_all(
        "indexed completions=6 parallelism=6 backoffLimit=1000 enough=2",
        20,
        false,
        &["SuccessPolicy"],
    );
    run_all(
        "indexed completions=6 parallelism=3 backoffLimit=1000 backoffLimitPerIndex=1",
        30,
        false,
        &["CompletionsReached", "FailedIndexes"],
    );
}
