//! The encoding of messages between members.
//!
//! A frame is a Raft message or one of the store's own: a forwarded command, the leader's rejection
//! of one, a query for the leader, or its response. The messages use derives, so that no build
//! needs a protobuf compiler. Tags are never reused, and a frame of an unknown kind is rejected.
//!
//! The first release closes a stream at such a frame, but skips unknown fields. A probe is
//! therefore encoded as a query for lease 0 with a report in an extra field. Members of that
//! release answer it too, without a report. A repair message is an extra field of a response to no query.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use protobuf::Message as _;
use raft::eraftpb::Message;

use crate::lessor::LeaseTtl;
use crate::member::DiskSpace;

/// Set in the id of a query that is a probe. The other bits are the sender's clock in microseconds.
const PROBE_BIT: u64 = 1 << 63;
/// Longer version strings are cut off.
const VERSION_CHARS_MAX: usize = 64;

/// Identifies a command from proposal to application: the proposing process, and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ProposalId {
    /// Random at every start of a member, so that a restarted member never takes an old command for its own.
    pub(super) incarnation: u64,
    pub(super) sequence: u64,
}

impl ProposalId {
    /// Encodes it for the context of a log entry.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16);
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.extend_from_slice(&self.sequence.to_le_bytes());
        out
    }

    /// `None` for entries without a waiting caller, such as Raft's own.
    pub(super) fn decode(context: &[u8]) -> Option<Self> {
        let (incarnation, rest) = context.split_first_chunk()?;
        Some(Self {
            incarnation: u64::from_le_bytes(*incarnation),
            sequence: u64::from_le_bytes(rest.try_into().ok()?),
        })
    }
}

/// The content of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proposal {
    /// A command to the state machine, encoded.
    Command(Bytes),
    /// A change of the group, as an encoded `ConfChangeV2`.
    Change(Bytes),
}

impl Proposal {
    pub(super) fn bytes(&self) -> &Bytes {
        match self {
            Self::Command(bytes) | Self::Change(bytes) => bytes,
        }
    }
}

/// Why a leader did not take a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Retry, with the leader of a later term if there is one.
    Again,
    /// Another membership change is in progress.
    ChangeUnderWay,
    /// The learner to be promoted has not caught up.
    LearnerNotReady,
    /// The change would leave the group without a working majority.
    Unhealthy,
}

/// A query that only the leader can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderQuery {
    /// Renew a lease.
    KeepAlive(i64),
    /// How long a lease has to live.
    TimeToLive(i64),
    /// Hand leadership to a member.
    MoveLeader(u64),
}

/// The leader's response to a [`LeaderQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderResponse {
    /// How long the lease was granted for, and has to live.
    Remaining(LeaseTtl),
    /// There is no such lease, or no such member.
    NotFound,
    /// The operation has been started.
    Done,
    /// The receiver is not the leader; retry with the one that is.
    NotLeader,
}

/// What a member reports about itself in probes and their responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// The version of its program.
    pub(super) version: String,
    pub(super) feature_level: u32,
    /// The newest command format that it reads.
    pub(super) command_format: u32,
    /// The last entry that it has applied.
    pub(super) applied: u64,
    /// How long its log writes take.
    pub(super) sync: Duration,
    pub(super) space: DiskSpace,
}

impl From<&Report> for proto::Report {
    fn from(report: &Report) -> Self {
        Self {
            version: report.version.clone(),
            feature_level: report.feature_level,
            command_format: report.command_format,
            applied: report.applied,
            sync_micros: u32::try_from(report.sync.as_micros()).unwrap_or(u32::MAX),
            space: match report.space {
                DiskSpace::Available => 0,
                DiskSpace::Full => 1,
                DiskSpace::Exhausted => 2,
            },
        }
    }
}

impl From<proto::Report> for Report {
    fn from(report: proto::Report) -> Self {
        Self {
            version: report.version.chars().take(VERSION_CHARS_MAX).collect(),
            feature_level: report.feature_level,
            command_format: report.command_format,
            applied: report.applied,
            sync: Duration::from_micros(report.sync_micros.into()),
            space: match report.space {
                0 => DiskSpace::Available,
                1 => DiskSpace::Full,
                _ => DiskSpace::Exhausted,
            },
        }
    }
}

/// A request for blocks of a file, or its response.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Repair {
    /// Random; the response repeats it.
    #[prost(fixed64, tag = "1")]
    pub(super) id: u64,
    /// Big endian. Empty in a response.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) file: Bytes,
    #[prost(uint64, repeated, tag = "3")]
    pub(super) wanted: Vec<u64>,
    #[prost(btree_map = "uint64, bytes", tag = "4")]
    pub(super) blocks: BTreeMap<u64, Bytes>,
    /// The responder has no intact copy of the other blocks.
    #[prost(bool, tag = "5")]
    pub(super) is_final: bool,
}

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Frame {
    Raft(Box<Message>),
    Repair(Box<Repair>),
    Forward {
        id: ProposalId,
        /// The term in which the sender believes that the receiver leads. In any other term, the
        /// receiver rejects it.
        term: u64,
        /// Sent before, and perhaps received.
        again: bool,
        proposal: Proposal,
    },
    Refused {
        id: ProposalId,
        term: u64,
        why: Refusal,
    },
    LeaderQuery {
        id: u64,
        question: LeaderQuery,
    },
    LeaderResponse {
        id: u64,
        answer: LeaderResponse,
    },
    Probe {
        /// By the sender's clock.
        sent: Duration,
        report: Report,
    },
    ProbeResponse {
        /// Copied from the probe.
        sent: Duration,
        report: Option<Report>,
    },
}

impl Frame {
    pub(super) fn encode(&self) -> Bytes {
        use proto::Kind;
        let id_of = |id: &ProposalId| {
            Some(proto::Id {
                incarnation: id.incarnation,
                sequence: id.sequence,
            })
        };
        let probe_id = |sent: &Duration| PROBE_BIT | sent.as_micros() as u64;
        let report = match self {
            Self::Probe { report, .. } => Some(report.into()),
            Self::ProbeResponse { report, .. } => report.as_ref().map(Into::into),
            _ => None,
        };
        let mut repair = None;
        let kind = match self {
            Self::Repair(message) => {
                repair = Some(message.clone());
                Kind::LeaderResponse(proto::LeaderResponse {
                    id: 0,
                    what: 4,
                    lease: None,
                })
            }
            Self::Probe { sent, .. } => Kind::LeaderQuery(proto::LeaderQuery {
                id: probe_id(sent),
                what: Some(proto::What::TimeToLive(0)),
            }),
            Self::ProbeResponse { sent, .. } => Kind::LeaderResponse(proto::LeaderResponse {
                id: probe_id(sent),
                what: 2,
                lease: None,
            }),
            Self::Raft(message) => Kind::Raft(
                // Fails only for messages that lack a required field, and these have none.
                message.write_to_bytes().unwrap_or_default().into(),
            ),
            Self::Forward {
                id,
                term,
                again,
                proposal,
            } => Kind::Forward(proto::Forward {
                id: id_of(id),
                term: *term,
                again: *again,
                change: matches!(proposal, Proposal::Change(_)),
                proposal: proposal.bytes().clone(),
            }),
            Self::Refused { id, term, why } => Kind::Refused(proto::Refused {
                id: id_of(id),
                term: *term,
                why: match why {
                    Refusal::Again => 1,
                    Refusal::ChangeUnderWay => 2,
                    Refusal::LearnerNotReady => 3,
                    Refusal::Unhealthy => 4,
                },
            }),
            Self::LeaderQuery { id, question } => Kind::LeaderQuery(proto::LeaderQuery {
                id: *id,
                what: Some(match question {
                    LeaderQuery::KeepAlive(lease) => proto::What::KeepAlive(*lease),
                    LeaderQuery::TimeToLive(lease) => proto::What::TimeToLive(*lease),
                    LeaderQuery::MoveLeader(member) => proto::What::MoveLeader(*member),
                }),
            }),
            Self::LeaderResponse { id, answer } => Kind::LeaderResponse(proto::LeaderResponse {
                id: *id,
                lease: match answer {
                    LeaderResponse::Remaining(ttl) => Some(proto::Ttl {
                        granted_seconds: ttl.granted_seconds,
                        remaining_seconds: ttl.remaining_seconds,
                    }),
                    _ => None,
                },
                what: match answer {
                    LeaderResponse::Remaining(_) => 1,
                    LeaderResponse::NotFound => 2,
                    LeaderResponse::Done => 3,
                    LeaderResponse::NotLeader => 4,
                },
            }),
        };
        let kind = Some(kind);
        proto::Frame {
            kind,
            report,
            repair,
        }
        .encode_to_vec()
        .into()
    }

    /// Decodes a frame, or describes why it is invalid.
    pub(super) fn decode(bytes: &Bytes) -> Result<Self, String> {
        use proto::Kind;
        let frame = proto::Frame::decode(bytes.clone())
            .map_err(|error| format!("a frame is not protobuf: {error}"))?;
        if let Some(message) = frame.repair {
            return Ok(Self::Repair(message));
        }
        let id_of = |id: Option<proto::Id>| {
            let id = id.ok_or("a frame lacks the id of its proposal")?;
            Ok::<_, String>(ProposalId {
                incarnation: id.incarnation,
                sequence: id.sequence,
            })
        };
        let sent = |id: u64| Duration::from_micros(id & !PROBE_BIT);
        Ok(match frame.kind.ok_or("unknown frame type")? {
            Kind::LeaderQuery(probe) if probe.id & PROBE_BIT != 0 => Self::Probe {
                sent: sent(probe.id),
                report: frame.report.ok_or("a probe lacks its report")?.into(),
            },
            Kind::LeaderResponse(response) if response.id & PROBE_BIT != 0 => Self::ProbeResponse {
                sent: sent(response.id),
                report: frame.report.map(Into::into),
            },
            Kind::Raft(bytes) => {
                // Copied: entries stay in memory for a while, and what was received is a part of a much larger buffer.
                let message = Message::parse_from_bytes(&bytes)
                    .map_err(|error| format!("cannot decode a Raft message: {error}"))?;
                Self::Raft(Box::new(message))
            }
            Kind::Forward(forward) => Self::Forward {
                id: id_of(forward.id)?,
                term: forward.term,
                again: forward.again,
                proposal: if forward.change {
                    Proposal::Change(forward.proposal)
                } else {
                    Proposal::Command(forward.proposal)
                },
            },
            Kind::Refused(refused) => Self::Refused {
                id: id_of(refused.id)?,
                term: refused.term,
                why: match refused.why {
                    1 => Refusal::Again,
                    2 => Refusal::ChangeUnderWay,
                    3 => Refusal::LearnerNotReady,
                    4 => Refusal::Unhealthy,
                    other => return Err(format!("a rejection has the unknown reason {other}")),
                },
            },
            Kind::LeaderQuery(question) => Self::LeaderQuery {
                id: question.id,
                question: match question.what.ok_or("unknown request type")? {
                    proto::What::KeepAlive(lease) => LeaderQuery::KeepAlive(lease),
                    proto::What::TimeToLive(lease) => LeaderQuery::TimeToLive(lease),
                    proto::What::MoveLeader(member) => LeaderQuery::MoveLeader(member),
                },
            },
            Kind::LeaderResponse(answer) => Self::LeaderResponse {
                id: answer.id,
                answer: match answer.what {
                    1 => {
                        let ttl = answer.lease.unwrap_or_default();
                        LeaderResponse::Remaining(LeaseTtl {
                            granted_seconds: ttl.granted_seconds,
                            remaining_seconds: ttl.remaining_seconds,
                        })
                    }
                    2 => LeaderResponse::NotFound,
                    3 => LeaderResponse::Done,
                    4 => LeaderResponse::NotLeader,
                    other => return Err(format!("unknown response type {other}")),
                },
            },
        })
    }
}

/// The wire form.
mod proto {
    use super::Bytes;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Frame {
        #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5")]
        pub(super) kind: Option<Kind>,
        #[prost(message, optional, tag = "6")]
        pub(super) report: Option<Report>,
        #[prost(message, optional, boxed, tag = "7")]
        pub(super) repair: Option<Box<super::Repair>>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Report {
        #[prost(string, tag = "1")]
        pub(super) version: String,
        #[prost(uint32, tag = "2")]
        pub(super) command_format: u32,
        #[prost(uint64, tag = "3")]
        pub(super) applied: u64,
        #[prost(uint32, tag = "4")]
        pub(super) sync_micros: u32,
        #[prost(uint32, tag = "5")]
        pub(super) space: u32,
        #[prost(uint32, tag = "6")]
        pub(super) feature_level: u32,
    }

    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(super) enum Kind {
        #[prost(bytes = "bytes", tag = "1")]
        Raft(Bytes),
        #[prost(message, tag = "2")]
        Forward(Forward),
        #[prost(message, tag = "3")]
        Refused(Refused),
        #[prost(message, tag = "4")]
        LeaderQuery(LeaderQuery),
        #[prost(message, tag = "5")]
        LeaderResponse(LeaderResponse),
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct Id {
        #[prost(fixed64, tag = "1")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "2")]
        pub(super) sequence: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Forward {
        #[prost(message, optional, tag = "1")]
        pub(super) id: Option<Id>,
        #[prost(uint64, tag = "2")]
        pub(super) term: u64,
        #[prost(bool, tag = "3")]
        pub(super) again: bool,
        #[prost(bool, tag = "4")]
        pub(super) change: bool,
        #[prost(bytes = "bytes", tag = "5")]
        pub(super) proposal: Bytes,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct Refused {
        #[prost(message, optional, tag = "1")]
        pub(super) id: Option<Id>,
        #[prost(uint64, tag = "2")]
        pub(super) term: u64,
        #[prost(uint32, tag = "3")]
        pub(super) why: u32,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct LeaderQuery {
        #[prost(uint64, tag = "1")]
        pub(super) id: u64,
        #[prost(oneof = "What", tags = "2, 3, 4")]
        pub(super) what: Option<What>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Oneof)]
    pub(super) enum What {
        #[prost(int64, tag = "2")]
        KeepAlive(i64),
        #[prost(int64, tag = "3")]
        TimeToLive(i64),
        #[prost(fixed64, tag = "4")]
        MoveLeader(u64),
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct LeaderResponse {
        #[prost(uint64, tag = "1")]
        pub(super) id: u64,
        #[prost(uint32, tag = "2")]
        pub(super) what: u32,
        #[prost(message, optional, tag = "3")]
        pub(super) lease: Option<Ttl>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct Ttl {
        #[prost(int64, tag = "1")]
        pub(super) granted_seconds: i64,
        #[prost(int64, tag = "2")]
        pub(super) remaining_seconds: i64,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    /// RUSTSEC-2024-0437: a protobuf reader that recurses into unknown groups overflows its stack.
    #[test]
    fn nested_groups_in_a_raft_message_are_rejected() {
        let start_of_group_100 = [0xa3, 0x06];
        let kind = Some(proto::Kind::Raft(start_of_group_100.repeat(1 << 20).into()));
        let bytes = proto::Frame {
            kind,
            report: None,
            repair: None,
        }
        .encode_to_vec()
        .into();
        assert!(Frame::decode(&bytes).is_err_and(|error| error.contains("cannot decode")));
    }

    pub(in crate::node) fn frames() -> Vec<Frame> {
        let id = ProposalId {
            incarnation: u64::MAX,
            sequence: 7,
        };
        let mut frames = vec![
            Frame::Raft(Box::new(Message {
                to: 3,
                term: 9,
                ..Message::default()
            })),
            Frame::Forward {
                id,
                term: 4,
                again: true,
                proposal: Proposal::Command(Bytes::from_static(b"put")),
            },
            Frame::Forward {
                id,
                term: 4,
                again: false,
                proposal: Proposal::Change(Bytes::from_static(b"add")),
            },
        ];
        for why in [
            Refusal::Again,
            Refusal::ChangeUnderWay,
            Refusal::LearnerNotReady,
            Refusal::Unhealthy,
        ] {
            frames.push(Frame::Refused { id, term: 1, why });
        }
        for question in [
            LeaderQuery::KeepAlive(-1),
            LeaderQuery::TimeToLive(5),
            LeaderQuery::MoveLeader(u64::MAX),
        ] {
            frames.push(Frame::LeaderQuery { id: 8, question });
        }
        for answer in [
            LeaderResponse::Remaining(LeaseTtl {
                granted_seconds: 15,
                remaining_seconds: 9,
            }),
            LeaderResponse::NotFound,
            LeaderResponse::Done,
            LeaderResponse::NotLeader,
        ] {
            frames.push(Frame::LeaderResponse { id: 8, answer });
        }
        let sent = Duration::from_micros(1_234_567);
        let report = Report {
            version: "1.2.3".to_owned(),
            feature_level: 5,
            command_format: 2,
            applied: 77,
            sync: Duration::from_millis(3),
            space: DiskSpace::Full,
        };
        for report in [None, Some(report.clone())] {
            frames.push(Frame::ProbeResponse { sent, report });
        }
        frames.push(Frame::Probe { sent, report });
        frames.push(Frame::Repair(Box::new(Repair {
            id: 3,
            file: vec![1; 16].into(),
            wanted: vec![0, 9],
            blocks: [(9, "block".into())].into(),
            is_final: true,
        })));
        frames
    }

    /// A member of the first release closes the stream at a frame that it cannot decode.
    #[test]
    fn the_first_release_decodes_every_frame() {
        #[derive(Clone, PartialEq, prost::Message)]
        struct FirstFrame {
            #[prost(oneof = "proto::Kind", tags = "1, 2, 3, 4, 5")]
            kind: Option<proto::Kind>,
        }
        for frame in frames() {
            let is_known = match FirstFrame::decode(frame.encode()).unwrap().kind {
                Some(proto::Kind::Raft(_) | proto::Kind::Forward(_)) => true,
                Some(proto::Kind::Refused(refused)) => (1..=4).contains(&refused.why),
                Some(proto::Kind::LeaderQuery(question)) => question.what.is_some(),
                Some(proto::Kind::LeaderResponse(answer)) => (1..=4).contains(&answer.what),
                None => false,
            };
            assert!(is_known, "{frame:?}");
        }
    }

    #[test]
    fn every_frame_comes_back_as_it_was_sent() {
        for frame in frames() {
            assert_eq!(Frame::decode(&frame.encode()), Ok(frame));
        }
    }

    #[test]
    fn a_proposal_id_comes_back_from_an_entry() {
        let id = ProposalId {
            incarnation: 1 << 63,
            sequence: 2,
        };
        assert_eq!(ProposalId::decode(&id.encode()), Some(id));
        for not_one in [&b""[..], b"short", &[0; 15], &[0; 17]] {
            assert_eq!(ProposalId::decode(not_one), None, "{not_one:?}");
        }
    }

    proptest! {
        #[test]
        fn damaged_frames_are_refused_or_read_but_never_panic(
            which in 0..18_usize, at in 0..64_usize, bit in 0..8_u32, cut in 0..64_usize,
        ) {
            let mut bytes = frames()[which].encode().to_vec();
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            bytes.truncate(bytes.len() - cut % bytes.len());
            let _ = Frame::decode(&bytes.into());
        }
    }
}
