//! The fuzz target for archives.

/// Extraction never panics, writes nothing beside its directory, and accepts only what [`crate::check`] accepts.
///
/// # Panics
/// When one of those does not hold.
#[allow(clippy::unwrap_used)] // a failed unwrap is a finding
pub fn volume_archive(data: &[u8]) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("volume");
    std::fs::create_dir(&dir).unwrap();
    if let Ok(summary) = crate::extract(&mut &data[..], &dir) {
        assert_eq!(crate::check(&mut &data[..]).unwrap(), summary);
    }
    assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 1);
}
