//! Type-erased API objects and their JSON encoding.

use std::any::Any;
use std::io;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::{CompactFormatter, Formatter};

use super::strategy::Object;

/// A typed object behind a pointer, so that the verbs are compiled once and not per kind.
pub trait AnyObject: Send + Sync + 'static {
    /// Its metadata.
    fn meta(&self) -> &ObjectMeta;
    /// Its metadata, to change.
    fn meta_mut(&mut self) -> &mut ObjectMeta;
    /// As JSON, with `apiVersion` and `kind`.
    ///
    /// # Errors
    /// If a value has no JSON form, which a decoded object never holds.
    fn to_json(&self) -> serde_json::Result<Vec<u8>>;
    /// A copy.
    fn clone_box(&self) -> BoxObject;
    /// For the strategy, which knows the type.
    fn as_any(&self) -> &dyn Any;
    /// For the strategy, which knows the type.
    fn as_any_mut(&mut self) -> &mut dyn Any;
}

/// A value as JSON, with numbers as Kubernetes writes them: 10 and not 10.0, so that nobody sees a difference who compares texts.
///
/// # Errors
/// If it has no JSON form.
pub fn encode(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut json = Vec::with_capacity(1 << 10);
    value.serialize(&mut Serializer::with_formatter(&mut json, Numbers))?;
    Ok(json)
}

struct Numbers;

impl Formatter for Numbers {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        // What an i64 surely holds.
        const WHOLE_MAX: f64 = 9e18;
        match value.fract() == 0.0 && value.abs() < WHOLE_MAX {
            true => self.write_i64(writer, value as i64),
            false => CompactFormatter.write_f64(writer, value),
        }
    }
}

/// An owned [`AnyObject`].
pub type BoxObject = Box<dyn AnyObject>;

impl<T: Object> AnyObject for T {
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.metadata_mut()
    }

    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        encode(self)
    }

    fn clone_box(&self) -> BoxObject {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_have_no_fraction() {
        let json = encode(&[0.0, 10.0, -3.0, 0.5]).unwrap();
        assert_eq!(json, b"[0,10,-3,0.5]");
        let large = [1e18, 1e300, 1e-7];
        let json = encode(&large).unwrap();
        assert_eq!(serde_json::from_slice::<[f64; 3]>(&json).unwrap(), large);
    }
}
