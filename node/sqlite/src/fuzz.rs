//! The fuzz target for what other nodes send (control/fuzz).

use crate::remote::frames;
use crate::remote::messages::{Call, Reply, Request};
use bytes::BytesMut;
use euston_databases::{Limits, Unlimited};
use prost::Message;
use std::sync::Arc;

/// Reads `data` as both directions of a link. A call that is accepted can be forwarded unchanged.
pub fn database_link(data: &[u8]) {
    let (mut buffer, limits) = (BytesMut::from(data), Arc::new(Unlimited) as Arc<dyn Limits>);
    while let Ok(Some(message)) = frames::split(&mut buffer) {
        if let Ok(reply) = Reply::decode(message.clone()) {
            let _ = reply.into_response::<()>(None, &limits);
        }
        if let Some(call) = Request::decode(message)
            .ok()
            .and_then(|request| request.call)
        {
            let (work, state) = call.into_parts();
            let again = Call::new(&work, &state).into_parts();
            // NaN is not equal to itself.
            assert_eq!(format!("{again:?}"), format!("{:?}", (work, state)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_databases::sqlite::replica::{State, Work};
    use euston_databases::sqlite::{Rows, Value};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use std::path::Path;

    #[test]
    fn messages_keep_their_values_and_seeded_mutations_find_nothing() {
        let limits = Arc::new(Unlimited) as Arc<dyn Limits>;
        let values = vec![
            Value::Null,
            Value::Integer(i64::MIN),
            Value::Real(0.0),
            Value::Text(String::new()),
            Value::Blob(vec![0, 255]),
        ];
        let state = State {
            settings: vec![("cache_size".into(), "-1".into())],
            in_transaction: true,
            ..State::default()
        };
        let work = Work::Sql(String::new(), values.clone());
        let (id, call) = (1, Some(Call::new(&work, &state)));
        let request = Request { id, call }.encode_to_vec();
        let decoded = Request::decode(&request[..]).unwrap().call.unwrap();
        assert_eq!(decoded.into_parts(), (work, state.clone()));

        let rows = Rows::charged(vec!["a".into()], vec![values.clone()], &limits);
        let reply = Reply::of_result(rows, state.clone()).0.encode_to_vec();
        let decoded = Reply::decode(&reply[..]).unwrap();
        let response = decoded.into_response::<()>(None, &limits).unwrap();
        assert_eq!(response.state, state);
        assert_eq!(response.result.unwrap().rows, [values]);

        let framed =
            |message: Vec<u8>| [(message.len() as u32).to_be_bytes().into(), message].concat();
        let seed = [framed(request), framed(Vec::new()), framed(reply)].concat();
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
        let name = "database_link";
        fuzz_support::replay(&corpus, &[(name, database_link)], &[(name, seed.clone())]);
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..5000 {
            let mut mutant = seed.clone();
            for _ in 0..random.random_range(1..4) {
                mutant[random.random_range(0..seed.len())] = random.random();
            }
            database_link(&mutant);
        }
    }
}
