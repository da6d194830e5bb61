// Package rebalance carries out a layout migration on one node. It copies the rows that the newest layout
// assigns to the node, waits for their blocks, and transfers the Paxos registers to the new voters. It then
// drops the rows that now belong to other nodes.
//
// It provides these guarantees; core/cluster/migration/DESIGN.md gives the reasons:
//
//  1. A node reports that it is in sync with a layout version, or with that version's first migration steps,
//     only when it holds all acknowledged data assigned to it there, including blocks. Until then it stores
//     writes but serves no reads.
//  2. A source of rows is itself in sync and raises its fence before it responds, so a coordinator that has
//     not learned the new version cannot add rows there afterwards.
//  3. A replacement store copies from a read quorum of other nodes. It starts only after every operation that
//     counted a response from the lost store has been decided.
//  4. A node receives at most layout.TransfersPerNode transfers at a time, and serves as many. A source
//     enforces this with leased transfer slots, which expire if their holder stops renewing them. A refused
//     node asks another source or retries later. Partitions are copied in the order of migration steps, and
//     within a step in the order of the layout's transfer rounds; no node waits for another.
//  5. A node drops a partition as soon as the old version is retired for that partition, even while others
//     are still moving, and never earlier.
//  6. The exception to 1 to 3 is a deadlocked partition whose merge an operator has approved (package merge). A node
//     then copies it from every member.
//  7. A node that is out of space is the other exception to 1. It does not wait for blocks, which their former
//     replicas then keep, or for rows that a write quorum of the new replicas is certain to have.
//
// This package is not public API, and may change at any time.
package rebalance
