//! The sequential specification of one address, against which recorded histories are checked.

use crate::linearizability::{Model, Operation, check};

/// One address. In this model an owner wants no other address.
#[derive(Debug)]
pub(crate) struct Address;

/// A call about the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// Grant it to this owner.
    Grant(u32),
    /// End this owner's grant.
    Release(u32),
    /// Ask who holds it.
    Read,
}

/// A reply. Its revisions are those of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The owner holds it.
    Granted {
        /// The revision at which the grant was made.
        revision: u64,
        /// Whether this call made the grant.
        changed: bool,
    },
    /// Another owner holds it.
    HeldBy(u32),
    /// The grant has ended.
    Released,
    /// The owner did not hold it.
    NotHeld,
    /// The holder and the revision of its grant; `None` if the address is free.
    Holder(Option<(u32, u64)>),
}

/// The address between two calls.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    /// The holder, and the revision of its grant if a reply has reported it.
    holder: Option<(u32, Option<u64>)>,
    /// The highest revision of a grant that any reply has reported.
    latest: u64,
}

impl State {
    /// The state after a reply names this holder and revision; `None` if the reply contradicts the
    /// state.
    fn seen(&self, owner: u32, revision: u64) -> Option<State> {
        match self.holder {
            Some((holder, Some(since))) if holder == owner && since == revision => {
                Some(self.clone())
            }
            Some((holder, None)) if holder == owner && revision > self.latest => Some(State {
                holder: Some((owner, Some(revision))),
                latest: revision,
            }),
            _ => None,
        }
    }
}

impl Model for Address {
    type State = State;
    type Call = Call;
    type Reply = Reply;

    fn start() -> State {
        State {
            holder: None,
            latest: 0,
        }
    }

    fn step(state: &State, call: &Call, reply: Option<&Reply>) -> Option<State> {
        let free = State {
            holder: None,
            latest: state.latest,
        };
        match (*call, state.holder, reply.copied()) {
            (Call::Grant(owner), None, None) => Some(State {
                holder: Some((owner, None)),
                ..free
            }),
            (
                Call::Grant(owner),
                None,
                Some(Reply::Granted {
                    revision,
                    changed: true,
                }),
            ) if revision > state.latest => Some(State {
                holder: Some((owner, Some(revision))),
                latest: revision,
            }),
            (
                Call::Grant(owner),
                Some((holder, _)),
                Some(Reply::Granted {
                    revision,
                    changed: false,
                }),
            ) if holder == owner => state.seen(owner, revision),
            (Call::Grant(owner), Some((holder, _)), Some(Reply::HeldBy(by)))
                if holder == by && by != owner =>
            {
                Some(state.clone())
            }
            (Call::Release(owner), Some((holder, _)), None | Some(Reply::Released))
                if holder == owner =>
            {
                Some(free)
            }
            (Call::Release(owner), holder, Some(Reply::NotHeld))
                if holder.is_none_or(|(holder, _)| holder != owner) =>
            {
                Some(state.clone())
            }
            (Call::Read, Some(_), Some(Reply::Holder(Some((by, revision))))) => {
                state.seen(by, revision)
            }
            // The last case is a call without a reply that has no effect in this state.
            (Call::Read, None, Some(Reply::Holder(None))) | (_, _, None) => Some(state.clone()),
            _ => None,
        }
    }
}

/// The client, its call, the time of the call, and the reply with its time.
type Recorded = (usize, Call, u64, Option<(Reply, u64)>);

fn history(calls: &[Recorded]) -> Vec<Operation<Call, Reply>> {
    calls
        .iter()
        .map(|&(client, call, invoked, reply)| Operation {
            client,
            call,
            invoked,
            reply,
        })
        .collect()
}

fn granted(revision: u64) -> Reply {
    Reply::Granted {
        revision,
        changed: true,
    }
}

#[test]
fn histories_with_an_order_are_accepted() {
    use Call::{Grant, Read, Release};
    let good: &[&[Recorded]] = &[
        &[],
        // The calls come one after the other.
        &[
            (0, Grant(1), 0, Some((granted(5), 1))),
            (1, Grant(2), 2, Some((Reply::HeldBy(1), 3))),
            (0, Release(1), 4, Some((Reply::Released, 5))),
            (1, Grant(2), 6, Some((granted(9), 7))),
            (2, Read, 8, Some((Reply::Holder(Some((2, 9))), 9))),
        ],
        // Two calls overlap, and the later one takes effect first.
        &[
            (0, Grant(1), 0, Some((Reply::HeldBy(2), 3))),
            (1, Grant(2), 1, Some((granted(1), 2))),
        ],
        // Two reads overlap a grant. It takes effect between them.
        &[
            (0, Grant(1), 0, Some((granted(1), 5))),
            (1, Read, 1, Some((Reply::Holder(None), 2))),
            (1, Read, 3, Some((Reply::Holder(Some((1, 1))), 4))),
        ],
        // A grant with an unknown outcome takes effect late. Its retry returns the revision.
        &[
            (0, Grant(1), 0, None),
            (1, Read, 1, Some((Reply::Holder(None), 2))),
            (
                0,
                Grant(1),
                3,
                Some((
                    Reply::Granted {
                        revision: 4,
                        changed: false,
                    },
                    4,
                )),
            ),
            (1, Read, 5, Some((Reply::Holder(Some((1, 4))), 6))),
        ],
        // A grant with an unknown outcome never takes effect.
        &[
            (0, Grant(1), 0, None),
            (1, Read, 1, Some((Reply::Holder(None), 2))),
        ],
        // A release with an unknown outcome takes effect after a later grant of the same owner.
        &[
            (0, Grant(1), 0, Some((granted(1), 1))),
            (0, Release(1), 2, None),
            (
                0,
                Grant(1),
                3,
                Some((
                    Reply::Granted {
                        revision: 1,
                        changed: false,
                    },
                    4,
                )),
            ),
            (1, Read, 5, Some((Reply::Holder(None), 6))),
        ],
    ];
    for calls in good {
        check::<Address>(&history(calls)).unwrap_or_else(|error| panic!("{calls:?}: {error}"));
    }
}

#[test]
fn histories_without_an_order_are_refused() {
    use Call::{Grant, Read, Release};
    let bad: &[&[Recorded]] = &[
        // An acknowledged grant is lost.
        &[
            (0, Grant(1), 0, Some((granted(1), 1))),
            (1, Read, 2, Some((Reply::Holder(None), 3))),
        ],
        // Two owners hold the address.
        &[
            (0, Grant(1), 0, Some((granted(1), 2))),
            (1, Grant(2), 1, Some((granted(2), 3))),
        ],
        // A read shows an older state than an earlier read.
        &[
            (0, Grant(1), 0, Some((granted(1), 5))),
            (1, Read, 1, Some((Reply::Holder(Some((1, 1))), 2))),
            (2, Read, 3, Some((Reply::Holder(None), 4))),
        ],
        // A read shows a grant that nobody asked for.
        &[(0, Read, 0, Some((Reply::Holder(Some((1, 1))), 1)))],
        // A read shows a grant that is asked for only later.
        &[
            (0, Read, 0, Some((Reply::Holder(Some((1, 1))), 1))),
            (1, Grant(1), 2, None),
        ],
        // An acknowledged release is undone.
        &[
            (0, Grant(1), 0, Some((granted(1), 1))),
            (0, Release(1), 2, Some((Reply::Released, 3))),
            (1, Read, 4, Some((Reply::Holder(Some((1, 1))), 5))),
        ],
        // A grant with an unknown outcome takes effect twice. The second time would need another
        // call.
        &[
            (0, Grant(1), 0, None),
            (1, Read, 1, Some((Reply::Holder(Some((1, 1))), 2))),
            (1, Release(1), 3, Some((Reply::Released, 4))),
            (1, Read, 5, Some((Reply::Holder(Some((1, 6))), 6))),
        ],
        // A later grant has a lower revision.
        &[
            (0, Grant(1), 0, Some((granted(5), 1))),
            (0, Release(1), 2, Some((Reply::Released, 3))),
            (0, Grant(1), 4, Some((granted(4), 5))),
        ],
        // A grant is refused although the address was free all the time.
        &[(0, Grant(1), 0, Some((Reply::HeldBy(2), 1)))],
    ];
    for calls in bad {
        let error = check::<Address>(&history(calls)).expect_err(&format!("{calls:?}"));
        assert!(error.ordered < error.of, "{calls:?}: {error}");
    }
}

/// A long history is accepted. If any one of its replies is changed, it is refused.
#[test]
fn one_wrong_reply_in_a_long_history_is_found() {
    let mut calls = Vec::new();
    for round in 0..200_u64 {
        let time = round * 10;
        let owner = u32::try_from(round % 7).unwrap();
        let other = 9;
        calls.push((
            0,
            Call::Grant(owner),
            time,
            Some((granted(round + 1), time + 3)),
        ));
        calls.push((
            1,
            Call::Grant(other),
            time + 4,
            Some((Reply::HeldBy(owner), time + 5)),
        ));
        calls.push((
            2,
            Call::Read,
            time + 1,
            Some((Reply::Holder(Some((owner, round + 1))), time + 6)),
        ));
        calls.push((
            0,
            Call::Release(owner),
            time + 7,
            Some((Reply::Released, time + 8)),
        ));
    }
    check::<Address>(&history(&calls)).unwrap_or_else(|error| panic!("{error}"));
    for wrong in 0..calls.len() {
        let mut calls = calls.clone();
        let reply = match calls[wrong].1 {
            Call::Grant(9) => Reply::HeldBy(8),
            Call::Grant(_) => Reply::Granted {
                revision: 1_000_000,
                changed: true,
            },
            Call::Release(_) => Reply::NotHeld,
            Call::Read => Reply::Holder(Some((9, 5_000))),
        };
        let time = calls[wrong].3.expect("all have one").1;
        calls[wrong].3 = Some((reply, time));
        check::<Address>(&history(&calls)).expect_err(&format!("reply {wrong} is wrong"));
    }
}
