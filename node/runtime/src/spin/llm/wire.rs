//! The requests and responses of OpenAI's API and of Spin's own. No I/O.

use euston_sandbox::llm::{
    DEFAULT_PARAMS, EmbeddingsResult, EmbeddingsUsage, Error, InferencingParams, InferencingResult,
    InferencingUsage,
};
use euston_spin::LlmApi;
use serde::Deserialize;
use serde_json::{Value, json};

/// A path and a JSON body.
pub(super) type Call = (&'static str, String);

pub(super) fn infer(
    api: LlmApi,
    model: &str,
    prompt: String,
    params: InferencingParams,
) -> Result<Call, Error> {
    // The shortest decimal form: widening would turn 0.8 into 0.800000011920929.
    let number = |name: &str, value: f32| {
        let number = value.to_string().parse::<Value>();
        number.map_err(|_| Error::InvalidInput(format!("{name} is {value}")))
    };
    let penalty = number("repeat-penalty", params.repeat_penalty)?;
    let temperature = number("temperature", params.temperature)?;
    let top_p = number("top-p", params.top_p)?;
    let (path, body) = match api {
        LlmApi::OpenAi => {
            let mut body = json!({
                "model": model,
                "messages": [{"role": "user", "content": prompt}],
                "max_completion_tokens": params.max_tokens,
            });
            // Some models reject these, or `temperature` together with `top_p`. The interface cannot omit one, so a
            // default value counts as omitted.
            for (key, value, default) in [
                ("frequency_penalty", penalty, DEFAULT_PARAMS.repeat_penalty),
                ("temperature", temperature, DEFAULT_PARAMS.temperature),
                ("top_p", top_p, DEFAULT_PARAMS.top_p),
            ] {
                if value != number(key, default)? {
                    body[key] = value;
                }
            }
            ("/v1/chat/completions", body)
        }
        LlmApi::Spin => {
            let options = json!({
                "maxTokens": params.max_tokens,
                "repeatPenalty": penalty,
                "repeatPenaltyLastNTokenCount": params.repeat_penalty_last_n_token_count,
                "temperature": temperature,
                "topK": params.top_k,
                "topP": top_p,
            });
            (
                "/infer",
                json!({"model": model, "prompt": prompt, "options": options}),
            )
        }
    };
    Ok((path, body.to_string()))
}

pub(super) fn embed(api: LlmApi, model: &str, texts: Vec<String>) -> Call {
    let path = match api {
        LlmApi::OpenAi => "/v1/embeddings",
        LlmApi::Spin => "/embed",
    };
    (path, json!({"model": model, "input": texts}).to_string())
}

/// The fields of all four responses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    choices: Vec<Choice>,
    text: Option<String>,
    data: Vec<Embedding>,
    embeddings: Vec<Vec<f32>>,
    usage: Option<Usage>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Choice {
    message: Message,
}

#[derive(Deserialize)]
struct Message {
    content: Option<String>,
    refusal: Option<String>,
}

#[derive(Deserialize)]
struct Embedding {
    #[serde(default)]
    index: usize,
    embedding: Vec<f32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Usage {
    #[serde(alias = "promptTokenCount")]
    prompt_tokens: u32,
    #[serde(alias = "generatedTokenCount")]
    completion_tokens: u32,
}

#[derive(Deserialize)]
struct Failure {
    message: String,
}

fn invalid(why: impl std::fmt::Display) -> Error {
    Error::RuntimeError(format!("invalid response from the LLM server: {why}"))
}

fn decode(body: &[u8]) -> Result<Response, Error> {
    let mut response: Response = serde_json::from_slice(body).map_err(invalid)?;
    match response.error.take() {
        Some(failure) => Err(Error::RuntimeError(failure.message)),
        None => Ok(response),
    }
}

pub(super) fn inference(api: LlmApi, body: &[u8]) -> Result<InferencingResult, Error> {
    let response = decode(body)?;
    let text = match (api, response.choices.into_iter().next()) {
        (LlmApi::OpenAi, Some(Choice { message })) => match (message.content, message.refusal) {
            (None, Some(why)) => {
                return Err(Error::RuntimeError(format!("the model refused: {why}")));
            }
            (content, _) => Some(content.unwrap_or_default()),
        },
        _ => response.text,
    };
    let usage = response.usage.unwrap_or_default();
    Ok(InferencingResult {
        text: text.ok_or_else(|| invalid("it has no text"))?,
        usage: InferencingUsage {
            prompt_token_count: usage.prompt_tokens,
            generated_token_count: usage.completion_tokens,
        },
    })
}

/// `count` is the number of texts in the request.
pub(super) fn embeddings(
    api: LlmApi,
    body: &[u8],
    count: usize,
) -> Result<EmbeddingsResult, Error> {
    let mut response = decode(body)?;
    response.data.sort_by_key(|one| one.index);
    let embeddings = match api {
        LlmApi::OpenAi => response.data.into_iter().map(|one| one.embedding).collect(),
        LlmApi::Spin => response.embeddings,
    };
    if embeddings.len() != count {
        return Err(invalid(format!(
            "{} embeddings for {count} texts",
            embeddings.len()
        )));
    }
    let prompt_token_count = response.usage.unwrap_or_default().prompt_tokens;
    Ok(EmbeddingsResult {
        embeddings,
        usage: EmbeddingsUsage { prompt_token_count },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARAMS: InferencingParams = InferencingParams {
        max_tokens: 5,
        repeat_penalty: 1.1,
        repeat_penalty_last_n_token_count: 64,
        temperature: 0.8,
        top_k: 40,
        top_p: 0.9,
    };
    const CHAT: &str = r#"{"choices":[{"message":{"content":"hi","refusal":null}}],"usage":{"prompt_tokens":3,"completion_tokens":1}}"#;
    const VECTORS: &str = r#"{"data":[{"index":1,"embedding":[2]},{"index":0,"embedding":[-1.5e0]}],"usage":{"prompt_tokens":4}}"#;

    #[test]
    fn spins_own_api_gets_every_parameter() {
        let (path, body) = infer(LlmApi::Spin, "m", "\"p\"".into(), PARAMS).unwrap();
        let options = json!({"maxTokens": 5, "repeatPenalty": 1.1, "repeatPenaltyLastNTokenCount": 64, "temperature": 0.8, "topK": 40, "topP": 0.9});
        let expected = json!({"model": "m", "prompt": "\"p\"", "options": options});
        assert_eq!((path, body.parse::<Value>().unwrap()), ("/infer", expected));
        let body = br#"{"text":"hi","usage":{"promptTokenCount":3,"generatedTokenCount":1}}"#;
        let InferencingResult { text, usage } = inference(LlmApi::Spin, body).unwrap();
        assert_eq!(
            (
                &*text,
                usage.prompt_token_count,
                usage.generated_token_count
            ),
            ("hi", 3, 1)
        );
        let params = InferencingParams {
            top_p: f32::NAN,
            ..PARAMS
        };
        let call = infer(LlmApi::OpenAi, "m", String::new(), params);
        assert!(matches!(call, Err(Error::InvalidInput(why)) if why == "top-p is NaN"));
    }

    #[test]
    fn open_ai_gets_only_the_sampling_parameters_that_the_guest_chose() {
        let body = |params| {
            let (_, body) = infer(LlmApi::OpenAi, "m", "p".into(), params).unwrap();
            body.parse::<Value>().unwrap()
        };
        let mut expected = json!({"model": "m", "messages": [{"role": "user", "content": "p"}], "max_completion_tokens": 100});
        let mut params = DEFAULT_PARAMS;
        assert_eq!(body(params), expected);
        (params.temperature, expected["temperature"]) = (0.2, json!(0.2));
        assert_eq!(body(params), expected);
        (params.top_p, expected["top_p"]) = (0.5, json!(0.5));
        (params.repeat_penalty, expected["frequency_penalty"]) = (1.5, json!(1.5));
        assert_eq!(body(params), expected);
    }

    #[test]
    fn embeddings_are_in_the_order_of_the_texts() {
        let result = embeddings(LlmApi::OpenAi, VECTORS.as_bytes(), 2).unwrap();
        assert_eq!(result.embeddings, [[-1.5], [2.0]]);
        assert!(embeddings(LlmApi::OpenAi, VECTORS.as_bytes(), 3).is_err());
    }

    #[test]
    fn a_response_without_a_result_is_an_error() {
        for (body, why) in [
            (r#"{"error":{"message":"no credit"}}"#, "no credit"),
            (
                r#"{"choices":[{"message":{"content":null,"refusal":"no"}}]}"#,
                "refused: no",
            ),
            (r#"{"choices":[]}"#, "no text"),
            ("<html>", "invalid response"),
        ] {
            let error = inference(LlmApi::OpenAi, body.as_bytes()).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
        for end in 0..CHAT.len() {
            assert!(inference(LlmApi::OpenAi, &CHAT.as_bytes()[..end]).is_err());
        }
        assert_eq!(
            inference(LlmApi::OpenAi, CHAT.as_bytes()).unwrap().text,
            "hi"
        );
    }
}
