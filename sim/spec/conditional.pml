/* Conditional writes of one row. Read this beside core/store/table/internal/conditional/DESIGN.md.
 *
 *   conditional.pml              the bounds, and the events that can happen in a state
 *   conditional_rules.pml        the switches, in the order of the design's rules
 *   conditional_state.pml        heads, replicas, coordinators and quorums
 *   conditional_replica.pml      the acceptor
 *   conditional_coordinator.pml  writes, reads and recoveries
 *   conditional_stores.pml       lost and restored stores, copies, purging and a layout change
 *   conditional_observer.pml     the invariants
 *   conditional_lasting.pml      lasting proposals, which exist only below feature level 3
 *
 * Coordinators. Each of the first two makes one conditional write. The third is, in turn, a read, a recovery, or the
 * source of a copy that resolves its pending write. A coordinator that takes no further step has crashed.
 *
 * Messages. One step delivers one request to one replica, and its reply arrives at once or never. A round can time
 * out at any point. Its remaining requests are then lost, unless the network has delayed them. The requests of a
 * coordinator's last round can arrive at any later time. All requests but fast proposals can be duplicated, which the
 * real ones cannot; the model thus need not remember where they have been.
 *
 * Time. Ballots are the only timestamps. Two delays are assumed to work: the requests that were running when a store
 * was lost end within replacementDelay, and no running request is as old as the purge mark.
 *
 * Asserted, in every state: the design's invariants of one successor, current basis, true outcome, visibility,
 * durability and no resurrection, and that the row of a version which was acknowledged or read is not lost. A write
 * counts as visible from its decision on, which is when versions 0.1 to 0.3 acknowledge it. ACKNOWLEDGEMENTS adds that
 * every read quorum stores an acknowledged write in its rows, and BARRIER that no invalid write is decided behind one.
 *
 * Not modelled: progress and its rules; listings; K2V items, with their lack of a fast path and the purge mark in a
 * ballot's row; nodes of version 0.1; amendments of versions; more than twelve ancestors; zones and emergency sets; a
 * layout change together with a lost store; the write-back of a monotonic read; the object row after a version was
 * stored late. The votes and fences of plain writes, and the rounds of garbage collection, belong to plain.pml.
 *
 * Guards without a switch: a replica confirms a Learn message only for its newest state, which matters to the votes on
 * a plain write; the second fast attempt may start from any replica's row here, with or without isConclusive; and a
 * replica that refuses a proposal's rows leads to the same withdrawal as a TIMED_CONDITION.
 */

/* Bounds. */

#ifndef REPLICAS
#define REPLICAS 3        /* 1 to 4 */
#endif
#ifndef WRITERS
#define WRITERS 2         /* conditional writes: 1 or 2 */
#endif
#ifndef BALLOTS
#define BALLOTS 2         /* fast proposals and Prepare phases, of all coordinators together: up to 4 */
#endif
#ifndef SLOW_CLOCK
#define SLOW_CLOCK 0      /* n makes the nth ballot lower than the one before it */
#endif
#ifndef FAST_PATH
#define FAST_PATH 1       /* 0 starts every write with Prepare */
#endif
#ifndef RECOVERIES
#define RECOVERIES 1      /* 0 leaves all ballots to the writers and to the sources of copies */
#endif
#ifndef RETRIES
#define RETRIES 0         /* 1 lets a coordinator give up a round of the slow path, and prepare again */
#endif
#ifndef LOST_REPLIES
#define LOST_REPLIES 0    /* 1 loses replies to running rounds of the slow path too, and not only requests */
#endif
#ifndef DELAYS
#define DELAYS 0          /* requests that can arrive after their coordinator has started another round */
#endif
#ifndef ANY_STATE
#define ANY_STATE 0       /* the condition holds on the initial state and on deletions; with 1, on every state */
#endif
#ifndef TIMED_CONDITION
#define TIMED_CONDITION 0 /* 1 lets the condition become false although the head is the same */
#endif
#ifndef PLAIN_WRITE
#define PLAIN_WRITE 0     /* 1 adds a plain write, which can reach each replica at any time; 2, only after a decision */
#endif
#ifndef REPAIRS
#define REPAIRS 0         /* transfers of the row alone from one replica to another */
#endif
#ifndef READS
#define READS 0           /* reads whose replies arrive one by one; the observer's reads are instantaneous */
#endif
#ifndef VERSIONED
#define VERSIONED 0       /* how many of the writers also write a version row */
#endif
#ifndef FEATURE_LEVEL
#define FEATURE_LEVEL 4   /* below 4, Learn omits accepted rows; below 3, the proposals of versions are lasting */
#endif
#ifndef ACKNOWLEDGEMENTS
#define ACKNOWLEDGEMENTS 0 /* 1 counts the replies to the Learn message of an unversioned write */
#endif
#ifndef BARRIER
#define BARRIER 0         /* 1 changes the bucket's state so that all writes are invalid; not with MOVES */
#endif
#ifndef LOSSES
#define LOSSES 0          /* stores that are replaced by an empty one or, with PURGE, by an old image */
#endif
#ifndef MOVES
#define MOVES 0           /* replicas that a layout change moves to other nodes; at most 4 nodes in all */
#endif
#ifndef STARTS_COPIED
#define STARTS_COPIED 0   /* with MOVES, 1 starts when all nodes are in sync with the new layout */
#endif
#ifndef PURGE
#define PURGE 0           /* 1 makes the initial state a tombstone, which each replica may purge at any time */
#endif
#ifndef DELETION
#define DELETION 0        /* with PURGE, 1 makes the first writer write a tombstone */
#endif
#ifndef STALE_REQUESTS
#define STALE_REQUESTS 0  /* with PURGE, requests of the write that the tombstone deleted, which arrive only now */
#endif

#include "conditional_rules.pml"
#include "conditional_state.pml"
#include "conditional_lasting.pml"
#include "conditional_replica.pml"
#include "conditional_observer.pml"
#include "conditional_coordinator.pml"
#include "conditional_stores.pml"

/* Events. One process for each pair of a coordinator and a node chooses among the events of that pair. An event that
 * concerns only one of the two is offered by only one process. */

mtype = {
	request_answered,  /* the node handles the coordinator's request, and its reply arrives */
	reply_lost,        /* or does not */
	condition_expires, /* the reply arrives, and if it completes Prepare, the condition is false by then */
	fast_unsent,       /* a fast proposal definitely fails to reach the node, which counts as a rejection */
	request_delayed,   /* the network holds the request */
	delayed_request,   /* and delivers it */
	stale_request,     /* a request from before the purge arrives */

	start_fast,        /* a writer reads the node, as its nearest replica, and makes a fast proposal */
	start_prepare,     /* a coordinator begins, or gives up its round, and prepares a new ballot */
	start_job, start_read,
	fast_overdue,      /* the writer stops waiting for the rest of the replicas, and runs the Accept phase */
	deadline,          /* only without TIMEOUT_IS_UNKNOWN; otherwise, a timeout is like a crash */
	version_stored,
	barrier_reached,   /* the node stores the bucket's new state, and answers the listing behind the barrier */

	plain_write, repair, mark_raised, purged, store_lost, store_renewed, copy_begun, source_asked, copy_skipped,
	layout_retired
}

/* option is an argument of the event: a view, a source, or the kind of a request or a store. */
#define ON_OPTION(n, guard, name) :: d_step { guard -> event = name; option = n }
#define ON(guard, name) ON_OPTION(0, guard, name)

/* A coordinator can be arbitrarily slow to learn of a layout change. */
#if MOVES
#define ON_VIEW(view, guard, name) ON_OPTION(view, VIEW_EXISTS(view) && guard, name)
#define IN_ANY_VIEW(guard, name) \
	ON_VIEW(OLD_ONLY, guard(OLD_ONLY), name) ON_VIEW(READ_OLD, guard(READ_OLD), name) \
	ON_VIEW(READ_NEW, guard(READ_NEW), name) ON_VIEW(NEW_ONLY, guard(NEW_ONLY), name)
#else
#define IN_ANY_VIEW(guard, name) ON(guard(OLD_ONLY), name)
#endif

/* A request that the replica would ignore is as good as lost, and is left out. */
#define CAN_DELIVER (my.request.kind && link.vote == NO_VOTE && IS_TARGET(node, my.request.view) && \
	(my.request.kind != prepare || my.request.ballot > here.promised || !PREPARE_ABOVE_PROMISE) && \
	(AWAITS_REPLIES(my) || here.closed < my.request.ballot || here.row != my.request.head))

#define CAN_START_FAST(view) (FAST_PATH && IS_WRITER && my.phase == idle && !my.proposal && !my.usedSlowPath && \
	HAS_BALLOT(my) && SERVES_READS(node, view) && (HAS_ONE_SET(view) || !NO_FAST_IN_MIGRATION) && \
	(CONDITION_HOLDS(here.row) || !CONFIRM_REFUSAL))

#define CAN_START_PREPARE(view) (node == 0 && HAS_BALLOT(my) && my.phase != store_round && \
	(IS_WRITER -> my.phase == idle || my.phase == fast_round || RETRIES && AWAITS_REPLIES(my) : \
	 RECOVERIES && self == RECOVERER && (my.phase == idle -> IS_ANY_PENDING : my.phase == read_round || RETRIES)))

#define CAN_START_READ(view) (node == 0 && self == RECOVERER && my.phase == idle && readsLeft)

/* The recovery job does no more than a read's recovery, unless it can count a replica that is not in sync. */
#define JOB_DIFFERS (READ_QUORUM < WRITE_QUORUM && SYNCED_COUNT < REPLICAS)

#define FIRST (self == 0)

proctype events() {
	do
	:: atomic {
		if
		ON(CAN_DELIVER && AWAITS_REPLIES(my), request_answered)
		ON(CAN_DELIVER && (LOST_REPLIES && my.phase != read_round || my.phase == fast_round || !AWAITS_REPLIES(my)),
			reply_lost)
		ON(CAN_DELIVER && my.phase == fast_round, fast_unsent)
#if TIMED_CONDITION
		ON(CAN_DELIVER && my.proposal && (my.phase == prepare_round || my.phase == spread_round), condition_expires)
#endif
#if DELAYS
		ON(CAN_DELIVER && my.phase != read_round && delaysLeft && !delayed.kind, request_delayed)
		ON(FIRST && here.awaitsDelayed, delayed_request)
#endif
		IN_ANY_VIEW(CAN_START_FAST, start_fast)
		IN_ANY_VIEW(CAN_START_PREPARE, start_prepare)
		ON(node == 0 && my.phase == fast_round && my.hasFastQuorum, fast_overdue)
		ON(node == 0 && my.proposal && AWAITS_REPLIES(my) && !TIMEOUT_IS_UNKNOWN, deadline)
#if READS
		IN_ANY_VIEW(CAN_START_READ, start_read)
#endif
#if VERSIONED
		ON(my.phase == storing_version, version_stored)
#endif
#if BARRIER
		ON(FIRST && here.inSync && !here.isListed && barrierReplies < READ_QUORUM, barrier_reached)
#endif
		ON(FIRST && (PLAIN_WRITE == 1 || PLAIN_WRITE && decided) && ROOT(here.row) != PLAIN, plain_write)
#if REPAIRS
		ON_OPTION(0, FIRST && CAN_REPAIR_FROM(0), repair)
		ON_OPTION(1, FIRST && CAN_REPAIR_FROM(1), repair)
		ON_OPTION(2, FIRST && CAN_REPAIR_FROM(2), repair)
		ON_OPTION(3, FIRST && CAN_REPAIR_FROM(3), repair)
#endif
#if PURGE
		ON(FIRST && here.hasClosedTimestamp && !here.hasMark, mark_raised)
		ON(FIRST && here.hasMark && here.row == INITIAL && !here.closed, purged)
		ON_OPTION(accept, FIRST && staleRequestsLeft, stale_request)
		ON_OPTION(learn, FIRST && staleRequestsLeft, stale_request)
#endif
#if LOSSES
		ON_OPTION(EMPTY_STORE, FIRST && CAN_LOSE_STORE, store_lost)
		ON_OPTION(IMAGE_WITH_ROW, FIRST && CAN_LOSE_STORE && PURGE, store_lost)
		ON_OPTION(IMAGE_WITH_PROPOSAL, FIRST && CAN_LOSE_STORE && PURGE, store_lost)
		ON(self == RECOVERER && my.phase == idle && HAS_BALLOT(my) && here.promised && JOB_DIFFERS, start_job)
		ON(FIRST && here.isRolledBack, store_renewed)
#endif
#if LOSSES || MOVES
		ON(FIRST && CAN_BEGIN_COPY, copy_begun)
		IN_ANY_VIEW(CAN_ASK_SOURCE, source_asked)
#endif
#if MOVES
		ON(FIRST && CAN_SKIP_COPY, copy_skipped)
		ON(FIRST && CAN_RETIRE, layout_retired)
#endif
		fi;

		/* Spin limits the length of a d_step, so the rest of the step is in three parts. */
		d_step { resetScratch(); runCoordinatorEvent(); deliverMessage() }
		d_step { continueCoordinator() }
		d_step { runStoreEvent(); observe(); sortReplicas() }
	}
	od
}

init {
	atomic {
		d_step { initializeReplicas() }
		for (each : 1 .. COORDINATORS * NODES) { run events() }
	}
}
