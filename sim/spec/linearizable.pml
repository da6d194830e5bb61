/*
 * Is a key linearizable if no write waits for a silent replica? One key, three replicas, quorums of two, wrong clocks, and
 * messages that are late, lost or duplicated. Any write may stop for good at any step.
 * Migrations, versions, conditional writes, purging, and the standings other than "marked" are left out.
 *
 * Each writer picks one of the MODES, so safety does not depend on which replicas it believes to be silent:
 *   HOLD   The coordinator is a replica. It stamps above its own row, and sends the write to the peers. After "newest"
 *          it stores the write, and counts as newest. After "superseded" it pulls the newer row, and only then votes.
 *   VOTE   It is no replica, and sends the write to all of them.
 *   QUERY  It reads the heads of a quorum, and its write is acknowledged once two replicas have merged it.
 * In the first two, a retry needs two answers "superseded". There are two attempts.
 *
 * A read returns a row that two replicas have, or that carries the mark of an acknowledgement, or it writes the row back.
 * It may also use the third answer, as a listing does.
 *
 * CHECK is a sum of:
 *   ATOMIC   A write shows only one timestamp, and timestamps respect real time. Their order is then a linearization.
 *            This covers writes that have failed, and any number of reads.
 *   DECIDES  Two answers decide a write, if the third replica has never held it.
 *   ALWAYS   Two answers decide a write in any case.
 *
 * LOSS lets replica 1 lose its store, and NO_MARKS leaves the marks out. These switches select rejected designs:
 *   RETRY_AS_FENCE  The coordinator stores its retry at once, instead of pulling the newer row.
 *   INFER           It acknowledges a write that has come back to it through a peer.
 *   OLD_ROWS        A read does not write back a row whose write has ended. With NO_FAILURE, no write fails.
 */
#define HOLD 1
#define VOTE 2
#define QUERY 4
#define ATOMIC 1
#define DECIDES 2
#define ALWAYS 4
#ifndef MODES
#define MODES 7
#endif
#ifndef WRITERS
#define WRITERS 2
#endif
#ifndef RETRIERS
#define RETRIERS 2 /* the writers that have a second attempt */
#endif
#ifndef CHECK
#define CHECK ATOMIC
#endif

/* rule READ_OWN_HEAD: A coordinator that is a replica takes a timestamp above its own row.
 * function: core/store/table.(*Tables).readOwnFloor
 * mutant: once: the own replica is not read first
 */
#ifndef READ_OWN_HEAD
#define READ_OWN_HEAD 1
#endif

/* rule STORE_LAST: Its replica stores the write only after a peer has answered.
 * function: core/store/table.(*admissionGate).storeAdmitted
 * mutant: table: the coordinator's replica stores first
 */
#ifndef STORE_LAST
#define STORE_LAST 1
#endif

/* rule HOLD_VOTE: Its replica then casts the vote that it held when the attempt began.
 * function: core/store/table.(*admissionGate).holdVote
 * mutant: table: the coordinator votes late
 */
#ifndef HOLD_VOTE
#define HOLD_VOTE 1
#endif

/* rule PULL: Its replica votes "superseded" only after it has pulled the newer row.
 * function: core/store/table.(*admissionGate).holdVote
 * mutant: once: the newer row is not pulled
 */
#ifndef PULL
#define PULL 1
#endif

/* rule REMEMBER_VOTE: Its replica does not vote "superseded" on a write that a reader has brought it.
 * function: core/store/table/replica.(*typedTable[T]).castVote
 * mutant: table: a vote is forgotten
 */
#ifndef REMEMBER_VOTE
#define REMEMBER_VOTE 1
#endif

/* rule CERTAIN_RETRY: A write gets a new timestamp only if no write quorum can vote "newest".
 * function: core/cluster/quorum.(*Tally).certainVerdict
 * mutant: monotonic: hedged retry
 */
#ifndef CERTAIN_RETRY
#define CERTAIN_RETRY 1
#endif

/* rule QUERY_QUORUM: A query reads the heads of a quorum.
 * function: core/store/table.(*Tables).queryFloor
 * mutant: once: a query asks one replica
 */
#ifndef QUERY_QUORUM
#define QUERY_QUORUM 1
#endif

/* rule WRITE_BACK: A read returns a row only once a write quorum has held it.
 * function: core/store/table.(*FetchResult).writeBack
 * mutant: monotonic: no write-back
 */
#ifndef WRITE_BACK
#define WRITE_BACK 1
#endif

/* rule AGREEMENT: Of three answers, a listing takes only a state on which two agree.
 * function: core/store/table.(*rowJudge).chooseRow
 * mutant: once: a listing takes any state
 */
#ifndef AGREEMENT
#define AGREEMENT 1
#endif

/* rule MARK_LAST: A row is marked only after its write was acknowledged.
 * function: core/store/table.(*Tables).markAcknowledged
 * mutant: marks: a write is marked before it is acknowledged
 */
#ifndef MARK_LAST
#define MARK_LAST 1
#endif

#define ALIKE 6 /* replica 0 coordinates the first write, which is no restriction unless a store is lost */

#define NONE 3
#define bitOf(i) (1 << (i))
#define has(set, i) (((set) & bitOf(i)) != 0)
#define isQuorum(set) ((set) == 3 || (set) >= 5)
#define max(a, b) ((a) > (b) -> (a) : (b))
#define writerOf(stamp) ((stamp) % WRITERS)
#define above(stamp, w) (((stamp) / WRITERS + 1) * WRITERS + (w))
#define require(check, condition, text) \
    if :: ((CHECK) & (check)) != 0 && !(condition) -> printf(text); assert(false) :: else fi

byte head[3];   /* the timestamp of each replica's row; 0 is no row */
int held[3];    /* the timestamps on which it has voted "newest" */
byte marked;    /* the replicas whose head has the mark */
bool isLost;    /* replica 1 has lost its store, and is not in sync */
#define inSync(r) ((r) != 1 || !isLost)

/* The history, which only the checks read. */
byte done;            /* the highest timestamp of a finished request */
byte before[WRITERS]; /* done, when the write began */
byte shown[WRITERS];  /* the timestamp with which the write was read or acknowledged */
byte acked, failed;

inline store(r, s) {
    if
    :: s > head[r] ->
        head[r] = s; held[r] = held[r] | bitOf(s); marked = marked & ~bitOf(r);
        printf("replica %d stores write %d with the timestamp %d\n", r, writerOf(s), s)
    :: else
    fi
}

inline reveal(s) {
    if
    :: s != 0 ->
        require(ATOMIC, shown[writerOf(s)] == 0 || shown[writerOf(s)] == s, "violation: a write takes effect twice\n");
        require(ATOMIC, s > before[writerOf(s)], "violation: a write loses to a request that ended before it began\n");
        shown[writerOf(s)] = s; done = max(done, s)
    :: else
    fi
}

inline chooseReplica(r) { if :: r = 0 :: r = 1 :: r = 2 fi }
inline chooseSynced(r, except) {
    if :: !has(except, 0) -> r = 0 :: !has(except, 1) && !isLost -> r = 1 :: !has(except, 2) -> r = 2 fi
}

byte first[WRITERS], second[WRITERS]; /* the attempts, which are on their way to all replicas except own */
byte own[WRITERS] = NONE;

#define self own[_pid]
#define undecided(check, condition) require(check, condition, "violation: two answers do not decide a write\n")

active [WRITERS] proctype Writer() {
    byte stamp, floor, newest, superseded, r;
    atomic {
        printf("write %d begins\n", _pid);
        before[_pid] = done;
        if :: stamp = WRITERS + _pid :: _pid == 0 -> stamp = 2 * WRITERS fi; /* either order */
        if
        :: (MODES & HOLD) != 0 -> chooseSynced(self, (_pid == 0 -> ALIKE : 0))
        :: (MODES & VOTE) != 0
        :: (MODES & QUERY) != 0 -> chooseSynced(r, 0); floor = head[r]; newest = bitOf(r); r = 0; goto query
        fi;
attempt:
#if READ_OWN_HEAD
        if :: self != NONE -> inSync(self); floor = max(floor, head[self]) :: else fi;
#endif
        stamp = (floor >= stamp -> above(floor, _pid) : stamp);
        if :: first[_pid] == 0 -> first[_pid] = stamp :: else -> second[_pid] = stamp fi;
        printf("write %d is sent with the timestamp %d\n", _pid, stamp);
#if !STORE_LAST || defined(RETRY_AS_FENCE)
        if
#if !STORE_LAST
        :: self != NONE ->
#else
        :: self != NONE && second[_pid] != 0 ->
#endif
            store(self, stamp)
        :: else
        fi;
#endif
        floor = 0; newest = 0; superseded = 0
    }
    do
    :: atomic { /* a peer answers */
        chooseSynced(r, newest | superseded | bitOf(self));
        store(r, stamp);
        if
        :: has(held[r], stamp) -> newest = newest | bitOf(r)
        :: else -> superseded = superseded | bitOf(r); floor = max(floor, head[r])
        fi;
        r = 0;
        undecided(DECIDES | ALWAYS, self != NONE || newest == 0 || superseded == 0) }
    :: atomic { self != NONE && inSync(self) && newest != 0 && !has(newest | superseded, self) ->
        store(self, stamp);
#if !HOLD_VOTE
        undecided(DECIDES | ALWAYS, has(held[self], stamp));
#endif
        held[self] = held[self] | bitOf(stamp); /* a write-back gets the same vote */
        newest = newest | bitOf(self) }
    :: atomic { self != NONE && inSync(self) && newest == 0 && superseded != 0 && !has(superseded, self) ->
#if PULL && !defined(RETRY_AS_FENCE)
        store(self, floor);
#endif
        if
#if REMEMBER_VOTE
        :: has(held[self], stamp) ->
#ifdef INFER
            newest = 7
#else
            newest = bitOf(self);
            undecided(ALWAYS, false);
            undecided(DECIDES, has(held[(self + 1) % 3] | held[(self + 2) % 3], stamp))
#endif
#endif
        :: else -> superseded = superseded | bitOf(self);
#ifdef RETRY_AS_FENCE
            if :: second[_pid] == 0 -> goto attempt :: else -> goto finish fi
#endif
        fi }
    :: atomic { isQuorum(newest) -> goto acknowledge }
#if !CERTAIN_RETRY
    :: atomic { superseded != 0 && isQuorum(newest | superseded) && second[_pid] == 0 -> goto attempt }
#endif
    :: atomic { isQuorum(superseded) -> if :: second[_pid] == 0 && _pid < RETRIERS -> goto attempt :: else -> goto finish fi }
    od;

query:
    atomic {
#if QUERY_QUORUM
        chooseSynced(r, newest); floor = max(floor, head[r]);
#endif
        stamp = (floor >= stamp -> above(floor, _pid) : stamp); first[_pid] = stamp;
        printf("write %d is sent with the final timestamp %d\n", _pid, stamp);
        r = 0; floor = 0; newest = 0
    }
    do
    :: atomic {
        chooseSynced(r, newest); store(r, stamp); held[r] = held[r] | bitOf(stamp); newest = newest | bitOf(r); r = 0;
        if :: isQuorum(newest) -> goto acknowledge :: else fi }
    od;

    atomic {
        skip;
acknowledge:
        !has(failed, _pid) ->
        printf("write %d is acknowledged with the timestamp %d\n", _pid, stamp);
        reveal(stamp); acked = acked | bitOf(_pid);
finish: stamp = 0; floor = 0; newest = 0; superseded = 0
    }
}

#define canArrive(r, w, s) ((s) != 0 && ((r) != own[w] || has(held[0] | held[1] | held[2], s)))

/* Late messages, repair, the write-backs of other readers, marks and faults. */
active proctype Network() {
    byte r, w;
end:
    do
    :: atomic {
        chooseReplica(r);
        if :: w = 0 :: w = 1 :: WRITERS > 2 -> w = 2 fi;
        if
        :: canArrive(r, w, first[w]) -> store(r, first[w])
        :: canArrive(r, w, second[w]) -> store(r, second[w])
        :: true
#ifndef NO_MARKS
#if !MARK_LAST
        :: head[r] != 0 -> marked = marked | bitOf(r)
#else
        :: has(acked, w) && head[r] == shown[w] -> marked = marked | bitOf(r)
#endif
#endif
        fi;
        r = 0; w = 0 }
#ifdef LOSS
    :: atomic { !isLost -> isLost = true; head[1] = 0; held[1] = 0; marked = marked & ~2; printf("replica 1 is lost\n") }
#endif
#if defined(OLD_ROWS) && !defined(NO_FAILURE)
    :: atomic { first[0] != 0 && !has(acked | failed, 0) -> failed = 1; printf("write 0 fails\n") }
#endif
    od
}

active proctype Reader() {
    byte least, value, other, asked, holders, r;
    bool isMarked;
#ifdef OLD_ROWS
    byte ended;
#endif
end:
    do
    :: atomic { least = done;
#ifdef OLD_ROWS
            ended = acked | failed;
#endif
again:      chooseSynced(r, 0); value = head[r]; isMarked = has(marked, r); asked = bitOf(r); holders = asked; r = 0 }
end1:   atomic {
            chooseSynced(r, asked); asked = asked | bitOf(r);
            if
            :: head[r] == value -> r = 0; goto finish
            :: head[r] > value -> other = value; value = head[r]; holders = bitOf(r); isMarked = has(marked, r)
            :: head[r] < value -> other = head[r]
            fi;
            r = 0;
            if :: isMarked -> goto finish :: else fi
        }
end2:   atomic {
            if
            :: chooseSynced(r, asked); /* the third answer */
                if
                :: head[r] == value -> goto finish
                :: head[r] == other -> value = other; goto finish
#if !AGREEMENT
                :: head[r] > value -> goto finish
#endif
                :: else
                fi
            :: chooseSynced(r, holders); store(r, value); /* the write-back */
                if :: has(held[r], value) -> goto finish :: else fi
#if !WRITE_BACK
            :: goto finish
#endif
#ifdef OLD_ROWS
            :: has(ended, writerOf(value)) -> goto finish /* the row is older than any running write */
#endif
            fi;
            other = 0; goto again;
finish:     printf("a read returns the timestamp %d\n", value);
            require(ATOMIC, value >= least, "violation: a read goes back\n");
            reveal(value);
            least = 0; value = 0; other = 0; asked = 0; holders = 0; r = 0; isMarked = false
        }
    od
}
