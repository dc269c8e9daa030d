//! Uses each interface of wasmCloud's SDK that Euston provides, and prints the results. The argument names a bucket.

use std::io::{Read, Write};
use wasmcloud_component::wasi::blobstore::blobstore::{self, ObjectId};
use wasmcloud_component::wasi::blobstore::types::{IncomingValue, OutgoingValue};
use wasmcloud_component::wasi::config::store as config;
use wasmcloud_component::wasi::keyvalue::{atomics, batch, store};

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

fn main() -> Result {
    wasmcloud_component::info!("flavour is {:?}", config::get("flavour"));
    use_bucket(&std::env::args().nth(1).unwrap_or_default())?;
    use_blobstore()
}

fn use_bucket(name: &str) -> Result {
    let bucket = store::open(name)?;
    batch::set_many(
        &bucket,
        &["a", "b", "c", "d"].map(|key| (key.to_owned(), vec![7])),
    )?;
    println!("counter {}", atomics::increment(&bucket, "n", 2)?);
    println!(
        "many {:?}",
        batch::get_many(&bucket, &["a".to_owned(), "z".to_owned()])?
    );
    let (mut keys, mut cursor) = (String::new(), Some(0));
    while cursor.is_some() {
        let page = bucket.list_keys(cursor)?;
        keys.extend(page.keys);
        cursor = page.cursor;
    }
    println!("keys {keys}, fourth {}", bucket.list_keys(Some(3))?.keys[0]);
    Ok(())
}

fn use_blobstore() -> Result {
    let (name, object) = ("jar".to_owned(), "../a/b".to_owned());
    let id = |object: &str| ObjectId {
        container: name.clone(),
        object: object.to_owned(),
    };
    println!("container existed {}", blobstore::container_exists(&name)?);
    let container = blobstore::create_container(&name)?;
    let content = b"0123456789".repeat(20_000);
    if let Ok(earlier) = container.get_data(&"moved".to_owned(), 0, u64::MAX) {
        let earlier = IncomingValue::incoming_value_consume_sync(earlier)?;
        println!("earlier object unchanged {}", earlier == content);
    }
    container.clear()?;

    let value = OutgoingValue::new_outgoing_value();
    let mut body = value.outgoing_value_write_body().map_err(|()| "no body")?;
    container.write_data(&object, &value)?;
    body.write_all(&content)?;
    drop(body);
    println!("visible before finish {}", container.has_object(&object)?);
    OutgoingValue::finish(value)?;
    container.write_data(
        &"unfinished".to_owned(),
        &OutgoingValue::new_outgoing_value(),
    )?;

    let range = IncomingValue::incoming_value_consume_sync(container.get_data(&object, 2, 4)?)?;
    println!(
        "range {} of {}",
        String::from_utf8(range)?,
        container.object_info(&object)?.size
    );
    blobstore::copy_object(&id(&object), &id("copy"))?;
    blobstore::move_object(&id("copy"), &id("moved"))?;
    container.delete_object(&object)?;
    let mut whole = Vec::new();
    let moved = container.get_data(&"moved".to_owned(), 0, u64::MAX)?;
    IncomingValue::incoming_value_consume_async(moved)?.read_to_end(&mut whole)?;
    println!("intact {}", whole == content);
    println!(
        "objects {:?}",
        container.list_objects()?.read_stream_object_names(10)?
    );
    Ok(())
}
