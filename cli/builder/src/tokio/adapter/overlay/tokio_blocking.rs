// Appended to tokio's blocking pool.

impl Spawner {
    /// The work is not done in place, because the caller may hold a lock that it needs.
    fn spawn_without_thread(&self, task: Task, runtime: &Handle) -> Result<(), SpawnError> {
        /// A runtime that shuts down drops its tasks, but must complete blocking work.
        struct RunOnDrop(Option<Task>);

        impl Drop for RunOnDrop {
            fn drop(&mut self) {
                if let Some(task) = self.0.take() {
                    task.run();
                }
            }
        }

        if !cfg!(target_os = "wasi") {
            return self.spawn_task(task, runtime);
        }
        let work = RunOnDrop(Some(task));
        runtime.spawn(async move { drop(work) });
        Ok(())
    }
}
