/* Lasting proposals, which coordinators still make below feature level 3. At that level IS_LASTING is false, and the
 * rest of the model can be read without this file. Go: the files named lasting.go.
 *
 * A search with one versioned writer at level 2 mixes both kinds of proposal. A search that sets STORE_LASTING_VERSION
 * to 0 has writers that acknowledge as early as those of versions 0.1 and 0.2. */

#define IS_LASTING(h) (FEATURE_LEVEL < 3 && VERSION(h))

/* PaxosState.ConfirmsLasting and PlainWriteOvertook, for a row and the proposal with head p. */
#define CONFIRMS_LASTING(state, p) (IS_LASTING(p) && state.lasted == (p))
#define IS_OVERTAKEN(state, p) (IS_LASTING(p) && ROOT(p) < ROOT(state.row) && LASTING_STAYS_PENDING)

/* The value of VoteHooks.Lasted after a row has been joined with the rows of p. */
#define LASTED_AFTER(lasted, p) (IS_LASTING(p) -> NEWER(p, lasted) : (lasted))

/* rule STORE_LASTING_VERSION: The version row is stored before the acknowledgement even if all replicas have accepted a
 * lasting proposal. Versions 0.1 and 0.2 lack this rule, and the next four exist for their sake.
 * function: core/store/table/internal/conditional.(*Decision).StoreVersion
 * mutant: conditional: a version is acknowledged before it is stored
 */
#ifndef STORE_LASTING_VERSION
#define STORE_LASTING_VERSION 1
#endif

/* rule LASTING_STAYS_PENDING: A plain write does not resolve a lasting proposal.
 * function: core/store/table/replica.PaxosState.PlainWriteOvertook
 * mutant: conditional: a plain write resolves a lasting proposal
 */
#ifndef LASTING_STAYS_PENDING
#define LASTING_STAYS_PENDING 1
#endif

/* rule READ_RECOVERS_LASTING: A read that finds both runs a recovery.
 * function: core/store/table/internal/conditional.(*client).findDecidedProposal
 * mutant: conditional: a read leaves a lasting proposal pending
 */
#ifndef READ_RECOVERS_LASTING
#define READ_RECOVERS_LASTING 1
#endif

/* rule MERGE_LASTING_ROWS: If repair delivers the row alone, a replica merges the additional rows that it had accepted.
 * function: core/store/table/replica.(*Tx).mergeLastingRows
 * mutant: conditional: repair drops the lasting rows
 */
#ifndef MERGE_LASTING_ROWS
#define MERGE_LASTING_ROWS 1
#endif

/* rule STORE_LASTING_ROWS: Prepare writes the rows of a decided lasting proposal that is still pending to a write
 * quorum.
 * function: core/store/table/internal/conditional.(*client).storeLastingRows
 * mutant: conditional: a successor drops the lasting rows
 */
#ifndef STORE_LASTING_ROWS
#define STORE_LASTING_ROWS 1
#endif

/* rule RULE_OUT_LASTING: Behind a plain write, a lasting proposal is recovered only if no replica that is in sync lacks
 * it. The plain write may have erased a decided competitor that was not lasting.
 * function: core/store/table/internal/conditional.rulesOutLastingProposal
 * mutant: conditional: a beaten lasting proposal is recovered
 */
#ifndef RULE_OUT_LASTING
#define RULE_OUT_LASTING 1
#endif

/* rule DROP_OVERTAKEN_LASTING: A replica that accepts such a competitor without recording it still drops the lasting
 * proposal.
 * function: core/store/table/replica.(*paxosStep).dropOvertakenProposal
 * mutant: conditional: a lasting proposal outlives its competitor
 */
#ifndef DROP_OVERTAKEN_LASTING
#define DROP_OVERTAKEN_LASTING 1
#endif
