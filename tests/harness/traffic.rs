//! Continuous requests, none of which may fail.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use euston_tests::wait::until;
use tokio::task::JoinSet;

use super::web;

/// Clients per entry point; each sends requests sequentially.
const CLIENTS: usize = 4;

/// Clients that ask until they are told to stop.
pub struct Traffic {
    answered: Arc<AtomicU64>,
    failures: Arc<Mutex<Vec<String>>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Traffic {
    pub fn begin(urls: &[String]) -> Self {
        let mut traffic = Self {
            answered: Arc::default(),
            failures: Arc::default(),
            stop: Arc::default(),
            tasks: JoinSet::new(),
        };
        for client in 0..CLIENTS * urls.len() {
            let url = urls[client / CLIENTS].clone();
            let (answered, stop) = (traffic.answered.clone(), traffic.stop.clone());
            let failures = traffic.failures.clone();
            traffic.tasks.spawn(async move {
                let http = web::client();
                while !stop.load(Ordering::Relaxed) {
                    match web::get(&http, &url).await {
                        Ok(_) => {
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(why) => failures.lock().unwrap().push(format!("{url}: {why}")),
                    }
                }
            });
        }
        traffic
    }

    /// Waits for a hundred more responses, so that the latest change was exercised. No request may
    /// have failed.
    pub async fn went_on(&self, during: &str) {
        let before = self.answered.load(Ordering::Relaxed);
        until("requests are answered", || async {
            let now = self.answered.load(Ordering::Relaxed);
            if now >= before + 100 || !self.failures.lock().unwrap().is_empty() {
                Ok(())
            } else {
                Err(format!("{} since then", now - before))
            }
        })
        .await;
        let failures = self.failures.lock().unwrap();
        let answered = self.answered.load(Ordering::Relaxed);
        eprintln!("{during}: {answered} answered so far");
        assert!(failures.is_empty(), "{during}: {failures:#?}");
    }

    pub async fn end(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
        assert_eq!(*self.failures.lock().unwrap(), [""; 0]);
    }
}
