use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message as _;
use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};
use tokio::task::{JoinHandle, LocalSet};

use super::super::hello::tests::local;
use super::accept::*;
use super::dial::*;
use super::outbox::Outbox;
use super::*;
use crate::peer::frame::FrameReader;
use crate::peer::hello::{HELLO_BYTES_MAX, HelloReply};
use crate::security::{Guard, Trust};
use crate::{Secret, ServerConfig};

/// Node 1. The test plays its peers.
struct Host {
    inbox: Inbox,
    mailbox: Mailbox,
    accepted: Rc<RefCell<AcceptedLinks>>,
}

impl Host {
    fn new() -> Self {
        let (control, control_rx) = mpsc::channel(INBOX);
        let (bulk, bulk_rx) = mpsc::channel(INBOX);
        let (events, events_rx) = mpsc::unbounded_channel();
        let mailbox = Mailbox { control: control_rx, bulk: bulk_rx, events: events_rx };
        Self { inbox: Inbox { control, bulk, events }, mailbox, accepted: Rc::default() }
    }

    /// Opens a connection. Returns its other end, and the task that reads it.
    fn connect(&self) -> (DuplexStream, JoinHandle<Option<LinkEvent>>) {
        let (ours, theirs) = duplex(1 << 20);
        let (inbox, accepted) = (self.inbox.clone(), Rc::clone(&self.accepted));
        let end = tokio::task::spawn_local(async move {
            receive(theirs, "a".to_owned(), &local(1), &inbox, &accepted).await
        });
        (ours, end)
    }

    /// Opens a connection, sends a HELLO of node 2 on it and checks that it is accepted.
    async fn greet(&self, channel: Channel) -> (DuplexStream, JoinHandle<Option<LinkEvent>>) {
        let (mut stream, end) = self.connect();
        let hello = local(2).hello(NodeId::new(1).unwrap(), channel);
        stream.write_all(&framed(FrameKind::Hello, &hello)).await.unwrap();
        let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
        let reply = reader.next().await.unwrap().expect("an answer");
        let reply = HelloReply::decode(reply.message).unwrap();
        assert_eq!(reply.refused, "");
        (reader.into_stream(), end)
    }
}

fn framed(kind: FrameKind, message: &impl prost::Message) -> Vec<u8> {
    let mut pieces = Vec::new();
    frame::encode(kind, message, &[], &mut pieces);
    pieces.concat()
}

async fn why(end: JoinHandle<Option<LinkEvent>>) -> String {
    match end.await.unwrap() {
        Some(LinkEvent::Refused { why, .. }) => why,
        other => panic!("{other:?}"),
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, test);
}

#[test]
fn a_part_of_a_frame_does_not_stay() {
    run(async {
        let host = Host::new();
        let (mut idle, idle_end) = host.greet(Channel::Bulk).await;
        let (mut stream, end) = host.greet(Channel::Bulk).await;
        let frame = framed(FrameKind::Forward, &vec![7_u8; 5000]);
        stream.write_all(&frame[..4000]).await.unwrap();
        while host.accepted.borrow().unfinished_bytes() < 4000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(why(end).await, "n2: it sent a part of a frame, and then nothing");
        assert_eq!(host.accepted.borrow().unfinished_bytes(), 0);
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "it is closed");
        // A connection without an incomplete frame may be silent for long.
        idle.write_all(&frame).await.unwrap();
        drop(idle);
        assert!(idle_end.await.unwrap().is_none());
    });
}

#[test]
fn a_control_link_takes_no_long_frames() {
    run(async {
        let host = Host::new();
        let frame = framed(FrameKind::Forward, &vec![7_u8; HELLO_BYTES_MAX]);
        let (mut stream, end) = host.greet(Channel::Control).await;
        stream.write_all(&frame).await.unwrap();
        assert!(why(end).await.contains("longer than allowed"));
        let (mut stream, end) = host.greet(Channel::Bulk).await;
        stream.write_all(&frame).await.unwrap();
        drop(stream);
        assert!(end.await.unwrap().is_none());
    });
}

/// Short frames and long ones take turns, so the driver and the sending thread do, too.
#[test]
fn a_full_socket_loses_nothing() {
    let sender = RuntimeThread::start("test").unwrap();
    run(async {
        let secret = Secret::random();
        for secret in [None, Some(secret)] {
            let [one, two] = [1, 2].map(|slot| {
                let mut config = ServerConfig::new(slot, [(slot, "h:7")], "", ([127, 0, 0, 1], 8));
                config.security.secrets.extend(secret.clone());
                Rc::new(Local {
                    guard: Guard::new(Trust::new(&config, &Default::default()).unwrap()),
                    ..local(slot)
                })
            });
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let mut host = Host::new();
            let (inbox, accepted) = (host.inbox.clone(), Rc::clone(&host.accepted));
            tokio::task::spawn_local(accept(Rc::new(listener), two, inbox, accepted));
            let peer = NodeId::new(2).unwrap();
            let routes = [Route { address, disk: None }];
            let (stream, _) = connect(peer, Channel::Bulk, &routes, &one).await.unwrap();
            let link = Rc::new(DialledLink::new(Vec::new()));
            let outbox = Arc::new(Outbox::new(stream));
            link.install(Some(Arc::clone(&outbox)));
            let (kept, sender) = (Rc::clone(&link), sender.runtime.clone());
            tokio::task::spawn_local(async move { keep(&kept, &outbox, &sender).await });
            // No socket takes the first two rounds at once.
            let long_and_short = [1 << 20, 10].repeat(16);
            let rounds = [vec![vec![16_000; 1000], long_and_short], vec![vec![70_000, 1, 2]; 100]];
            for sizes in rounds.concat() {
                let messages =
                    (0..=u8::MAX).cycle().zip(sizes).map(|(byte, size)| vec![byte; size]);
                for message in messages.clone() {
                    assert!(link.send(vec![framed(FrameKind::Forward, &message).into()]));
                    link.pump();
                }
                for message in messages {
                    let received = host.mailbox.bulk.recv().await.unwrap().body;
                    let MessageBody::Forward(received) = received else { panic!("{received:?}") };
                    assert!(<Vec<u8>>::decode(received.message).unwrap() == message);
                }
            }
        }
    });
}

/// The newest connection is always accepted, whatever the others do.
#[test]
fn nobody_is_kept_out_by_those_before() {
    run(async {
        let mut host = Host::new();
        let mut silent: VecDeque<_> = (0..STRANGERS_MAX).map(|_| host.connect()).collect();
        let mut copies = VecDeque::new();
        for _ in 0..100 {
            copies.push_back(host.greet(Channel::Bulk).await);
        }
        let (_, end) = silent.pop_front().unwrap();
        assert!(why(end).await.contains("others came before"));
        while copies.len() > OF_ONE_LINK_MAX {
            let (_, end) = copies.pop_front().unwrap();
            assert_eq!(why(end).await, "n2: it has newer connections");
            let ended = host.mailbox.bulk.recv().await.unwrap();
            assert!(matches!(ended.body, MessageBody::Ended));
        }
        for (stream, _) in &mut copies {
            stream.write_all(&framed(FrameKind::Forward, &vec![7_u8])).await.unwrap();
            let arrived = host.mailbox.bulk.recv().await.unwrap();
            assert!(matches!(arrived.body, MessageBody::Forward(_)));
        }
    });
}

#[test]
fn a_link_takes_the_first_route_to_the_right_disk() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, host) = (listener.local_addr().unwrap().to_string(), Host::new());
        let (one, two) = (local(1), Rc::new(local(2)));
        tokio::task::spawn_local(accept(
            Rc::new(listener),
            Rc::clone(&two),
            host.inbox.clone(),
            Rc::default(),
        ));
        let closed = Route { address: "127.0.0.1:1".to_owned(), disk: None };
        let route = |disk| Route { address: address.clone(), disk: Some(disk) };
        let wrong = [closed.clone(), route(one.incarnation)];
        let why = connect(two.node, Channel::Control, &wrong, &one).await.unwrap_err();
        assert!(
            why.contains("127.0.0.1:1 cannot be reached") && why.contains("another disk"),
            "{why}"
        );
        let right = [closed, route(two.incarnation)];
        let (_, remote) = connect(two.node, Channel::Control, &right, &one).await.unwrap();
        assert_eq!(remote.home, address);
    });
}
