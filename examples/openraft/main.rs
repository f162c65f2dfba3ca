//! A key-value server on openraft, with its log in raft-log. Usage: orkv ID PEER CLIENT MEMBERS DATA BOOTSTRAP RESTORE
use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, Path, Query, State},
    http::StatusCode,
    routing::{get, post},
};
use futures_util::{Stream, TryStreamExt};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::{
    BasicNode, LogIdOptionExt, ReadPolicy, async_runtime::WatchReceiver, errors::*, raft::*, storage::*,
    type_config::alias::*,
};
use raft_log::{
    RaftLog,
    api::raft_log_writer::RaftLogWriter,
    codeq::{Decode, Encode},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    ops::{Bound, RangeBounds},
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::{OnceCell, oneshot},
    task::block_in_place,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {
    key: String,
    value: String,
    expected: Option<u64>,
}
impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "put {}", self.key)
    }
}
// Standard leader IDs: with openraft's default ones, a term may have several leaders by design.
openraft::declare_raft_types!(pub C: D = Put, R = bool, LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>);
type Keys = BTreeMap<String, (String, u64)>;
type Snap = SnapshotOf<C, Keys>;
type Image = (SnapshotMetaOf<C>, Keys);

// The log. Framing, checksums, files, fsync and recovery are raft-log's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct J<T>(T);
impl<T: Serialize> Encode for J<T> {
    fn encode<W: io::Write>(&self, w: W) -> io::Result<usize> {
        serde_json::to_string(&self.0)?.encode(w)
    }
}
impl<T: DeserializeOwned> Decode for J<T> {
    fn decode<R: io::Read>(r: R) -> io::Result<Self> {
        serde_json::from_str(&String::decode(r)?).map(J).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
    }
}
pub struct Done(Box<dyn FnOnce(io::Result<()>) + Send>);
impl raft_log::Callback for Done {
    fn send(self, result: io::Result<()>) {
        self.0(result)
    }
}
impl raft_log::Types for C {
    type LogId = J<LogIdOf<C>>;
    type LogPayload = J<EntryOf<C>>;
    type Vote = J<VoteOf<C>>;
    type UserData = String;
    type Callback = Done;
    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }
    fn payload_size(_: &Self::LogPayload) -> u64 {
        1024
    } // an estimate for the cache
}
#[derive(Clone)]
struct Log(Arc<Mutex<RaftLog<C>>>);
impl Log {
    fn with<T>(&self, f: impl FnOnce(&mut RaftLog<C>) -> T) -> T {
        block_in_place(|| f(&mut self.0.lock().unwrap()))
    }
    async fn durably<T>(&self, change: impl FnOnce(&mut RaftLog<C>) -> io::Result<T>) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.with(|l| {
            change(l)?;
            l.flush(true, Some(Done(Box::new(|r| drop(tx.send(r))))))
        })?;
        rx.await.map_err(io::Error::other)?
    }
}
impl RaftLogReader<C> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, r: R) -> io::Result<Vec<EntryOf<C>>> {
        let from = match r.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => i + 1,
            _ => 0,
        };
        let to = match r.end_bound() {
            Bound::Included(i) => i + 1,
            Bound::Excluded(i) => *i,
            _ => u64::MAX,
        };
        self.with(|l| l.read(from, to.max(from)).map(|e| Ok(e?.1.0)).collect())
    }
    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        Ok(self.with(|l| l.log_state().vote().map(|v| v.0.clone())))
    }
}
impl RaftLogStorage<C> for Log {
    type LogReader = Self;
    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }
    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let s = self.with(|l| l.log_state().clone());
        Ok(LogState { last_purged_log_id: s.purged().map(|i| i.0), last_log_id: s.last().map(|i| i.0) })
    }
    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        self.durably(|l| l.save_vote(J(vote.clone()))).await
    }
    async fn save_committed(&mut self, id: Option<LogIdOf<C>>) -> io::Result<()> {
        // no fsync, as raft-log advises
        id.map_or(Ok(()), |id| {
            self.with(|l| {
                l.commit(J(id))?;
                l.flush(false, None)
            })
        })
    }
    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.with(|l| l.log_state().committed().map(|i| i.0)))
    }
    async fn append<I: IntoIterator<Item = EntryOf<C>>>(
        &mut self,
        entries: I,
        flushed: IOFlushed<C>,
    ) -> io::Result<()> {
        let done = Done(Box::new(|r| flushed.io_completed(r)));
        self.with(|l| {
            l.append(entries.into_iter().map(|e| (J(e.log_id), J(e))))?;
            l.flush(true, Some(done))
        })
    }
    async fn truncate_after(&mut self, id: Option<LogIdOf<C>>) -> io::Result<()> {
        if id.next_index() >= self.get_log_state().await?.last_log_id.next_index() {
            return Ok(());
        }
        self.durably(|l| l.truncate(id.next_index())).await
    }
    async fn purge(&mut self, id: LogIdOf<C>) -> io::Result<()> {
        self.durably(|l| l.purge(J(id))).await
    }
}

// The state machine is in memory. At a start, openraft installs the saved snapshot and replays the log.
#[derive(Clone)]
struct Store {
    live: Arc<Mutex<Image>>,
    saved: Arc<Mutex<Option<Image>>>,
    dir: PathBuf,
}
impl Store {
    fn save(&self, image: &Image) -> io::Result<()> {
        let mut saved = self.saved.lock().unwrap(); // a slow build must not replace a newer, installed snapshot
        if saved.as_ref().is_some_and(|s| s.0.last_log_id >= image.0.last_log_id) {
            return Ok(());
        }
        let mut file = fs::File::create(self.dir.join("snapshot.tmp"))?;
        io::Write::write_all(&mut file, &serde_json::to_vec(image)?)?;
        file.sync_all()?;
        fs::rename(self.dir.join("snapshot.tmp"), self.dir.join("snapshot"))?;
        fs::File::open(&self.dir)?.sync_all()?;
        Ok(*saved = Some(image.clone()))
    }
}
fn snap((meta, snapshot): Image) -> Snap {
    Snap { meta, snapshot }
}
struct Builder(Store, Image);
impl RaftSnapshotBuilder<C> for Builder {
    type SnapshotData = Keys;
    async fn build_snapshot(&mut self) -> io::Result<Snap> {
        block_in_place(|| self.0.save(&self.1)).map(|_| snap(self.1.clone()))
    }
}
impl RaftStateMachine<C> for Store {
    type SnapshotData = Keys;
    type SnapshotBuilder = Builder;
    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        let meta = self.live.lock().unwrap().0.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }
    async fn apply<S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin>(
        &mut self,
        mut entries: S,
    ) -> io::Result<()> {
        while let Some((entry, responder)) = entries.try_next().await? {
            let (meta, keys) = &mut *self.live.lock().unwrap();
            meta.last_log_id = Some(entry.log_id);
            let written = match entry.payload {
                openraft::EntryPayload::Normal(p)
                    if p.expected.is_none_or(|e| e == keys.get(&p.key).map_or(0, |v| v.1)) =>
                {
                    keys.insert(p.key, (p.value, entry.log_id.index));
                    true
                }
                openraft::EntryPayload::Membership(m) => {
                    meta.last_membership = StoredMembershipOf::<C>::new(meta.last_log_id, m);
                    false
                }
                _ => false,
            };
            if let Some(r) = responder {
                r.send(written)
            }
        }
        Ok(())
    }
    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.clone(), self.live.lock().unwrap().clone())
    }
    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<C>, keys: Keys) -> io::Result<()> {
        let image = (meta.clone(), keys);
        block_in_place(|| self.save(&image))?;
        Ok(*self.live.lock().unwrap() = image)
    }
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snap>> {
        Ok(block_in_place(|| self.saved.lock().unwrap().clone()).map(snap))
    }
}

// The transport: JSON over HTTP.
struct Net(reqwest::Client, String);
impl Net {
    async fn call<T: DeserializeOwned>(
        &self,
        name: &str,
        body: impl Serialize,
        o: RPCOption,
    ) -> Result<T, RPCError<C>> {
        let request = self
            .0
            .post(format!("http://{}/{name}", self.1))
            .json(&body)
            .timeout(o.soft_ttl().max(Duration::from_secs(2)));
        async { request.send().await?.error_for_status()?.json().await }.await.map_err(|e| Unreachable::new(&e).into())
    }
}
impl RaftNetworkFactory<C> for Net {
    type Network = Net;
    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Net {
        Net(self.0.clone(), node.addr.clone())
    }
}
type Rpc<T> = Result<T, RPCError<C>>;
impl RaftNetworkV2<C> for Net {
    type SnapshotData = Keys;
    async fn append_entries(&mut self, r: AppendEntriesRequest<C>, o: RPCOption) -> Rpc<AppendEntriesResponse<C>> {
        self.call("append", r, o).await
    }
    async fn vote(&mut self, r: VoteRequest<C>, o: RPCOption) -> Rpc<VoteResponse<C>> {
        self.call("vote", r, o).await
    }
    async fn transfer_leader(&mut self, r: TransferLeaderRequest<C>, o: RPCOption) -> Rpc<TransferLeaderResponse<C>> {
        self.call("transfer", r, o).await
    }
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        s: Snap,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        o: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        tokio::select! { r = self.call("install", (vote, (s.meta, s.snapshot)), o) => Ok(r?), closed = cancel => Err(closed.into()) }
    }
}

// Only the leader serves clients. Every error is a 503, which leaves a write's outcome open, except a refusal before proposing.
struct Node {
    raft: Raft<C, Store>,
    store: Store,
    recovered: OnceCell<()>,
}
type App = State<&'static Node>;
type Reply<T = Value> = Result<Json<T>, (StatusCode, String)>;
fn reply<T>(r: Result<T, impl ToString>) -> Reply<T> {
    r.map(Json).map_err(|e| (StatusCode::SERVICE_UNAVAILABLE, e.to_string()))
}
async fn write(n: App, Path(key): Path<String>, Query(q): Query<BTreeMap<String, u64>>, value: String) -> Reply {
    if !n.raft.metrics().borrow_watched().state.is_leader() {
        return Err((StatusCode::MISDIRECTED_REQUEST, "not the leader".into()));
    }
    let r = reply(n.raft.client_write(Put { key, value, expected: q.get("expected").copied() }).await)?;
    if r.data { Ok(Json(json!({"index": r.log_id.index}))) } else { Err((StatusCode::CONFLICT, "mismatch".into())) }
}
async fn read(n: App, Path(key): Path<String>) -> Reply {
    _ = reply(
        n.recovered
            .get_or_try_init(|| async { n.raft.wait_for_recovery(Some(Duration::from_secs(1))).await.map(drop) })
            .await,
    )?;
    _ = reply(n.raft.ensure_linearizable(ReadPolicy::ReadIndex).await)?;
    let (value, index) =
        n.store.live.lock().unwrap().1.get(&key).cloned().ok_or((StatusCode::NOT_FOUND, "no value".into()))?;
    Ok(Json(json!({"value": value, "index": index})))
}
async fn status(n: App) -> Json<Value> {
    let m = n.raft.metrics().borrow_watched().clone();
    let term = m.vote.leader_id.term; // the flushed one; current_term may not be on disk yet
    Json(json!({"leader": m.current_leader.filter(|_| term == m.current_term).map(|i| format!("n{i}")), "term": term}))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let [_, id, peer, client, members, data, bootstrap, restore] = &std::env::args().collect::<Vec<_>>()[..] else {
        Err("see main.rs for usage")?
    };
    for a in [peer, client] {
        assert!(a.parse::<std::net::SocketAddr>()?.ip().is_loopback(), "loopback only")
    }
    let dir = PathBuf::from(data);
    fs::create_dir_all(dir.join("wal"))?;
    for d in [&dir, &dir.join("..")] {
        fs::File::open(d)?.sync_all()?
    }
    let saved = if dir.join("snapshot").try_exists()? {
        Some(serde_json::from_slice(&fs::read(dir.join("snapshot"))?)?)
    } else {
        None
    };
    let store = Store { live: Default::default(), saved: Arc::new(Mutex::new(saved)), dir };
    let mut log = raft_log::Config::new(format!("{data}/wal"));
    log.wal.chunk_max_records = Some(128);
    let log = Log(Arc::new(Mutex::new(RaftLog::open(Arc::new(log))?)));
    let config = openraft::Config {
        heartbeat_interval: 150,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        install_snapshot_timeout: 5000,
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(80),
        max_in_snapshot_log_to_keep: 20,
        enable_leader_restore: Some(restore.parse()?),
        ..Default::default()
    };
    let net = Net(reqwest::Client::builder().no_proxy().build()?, String::new());
    let raft = Raft::new(id.parse()?, Arc::new(config.validate()?), net, log, store.clone()).await?;
    if bootstrap == "true" && !raft.is_initialized().await? {
        raft.initialize((1..).zip(members.split(',').map(BasicNode::new)).collect::<BTreeMap<u64, _>>()).await?;
    }
    let node =
        &*Box::leak(Box::new(Node { raft, store, recovered: OnceCell::new_with((restore != "true").then_some(())) })); // only a restored leader must wait
    let peers = Router::new()
        .route("/append", post(async |n: App, Json(r)| reply(n.raft.append_entries(r).await)))
        .route("/vote", post(async |n: App, Json(r)| reply(n.raft.vote(r).await)))
        .route("/transfer", post(async |n: App, Json(r)| reply(n.raft.handle_transfer_leader(r).await)))
        .route(
            "/install",
            post(async |n: App, Json((vote, image))| reply(n.raft.install_full_snapshot(vote, snap(image)).await)),
        );
    let clients = Router::new()
        .route("/kv/{*key}", get(read).put(write))
        .route("/status", get(status))
        .route("/transfer/{to}", post(async |n: App, Path(to)| reply(n.raft.trigger().transfer_leader(to).await)))
        .route("/snapshot", post(async |n: App| reply(n.raft.trigger().snapshot().await)));
    for (address, routes) in [(peer, peers), (client, clients)] {
        tokio::spawn(
            axum::serve(TcpListener::bind(address).await?, routes.layer(DefaultBodyLimit::disable()).with_state(node))
                .into_future(),
        );
    }
    let mut metrics = node.raft.metrics(); // after a fatal error openraft has stopped for good, so exit
    loop {
        metrics.borrow_watched().running_state.clone()?;
        metrics.changed().await?
    }
}
