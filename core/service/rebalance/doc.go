// Package rebalance moves a node's store to the newest layout. It copies the rows that are new to the node, waits
// for their blocks, and transfers the registers to the new voters. Then it drops the rows that belong to
// other nodes now.
//
// The contract (DESIGN.md of core/cluster/migration has the reasons):
//
//  1. A node reports that it is in sync with a version, or with its first migration steps. By then its store
//     holds all acknowledged data that the version gives it there, blocks included. Until then it stores
//     writes and answers nothing.
//  2. A source of rows is in sync itself, and has its fence before it answers. So no coordinator that does
//     not know the new version can add rows there.
//  3. A replacement store copies from a read quorum of other nodes. It begins when every operation that
//     counted an answer of the lost store is decided.
//  4. A node receives at most layout.TransfersPerNode transfers at once, and serves as many. A source
//     enforces this with transfer slots. It refuses further nodes, which ask another source or try again
//     later. A slot expires if its node is silent. Partitions are copied in the order of migration steps,
//     and within a step in the order of the layout's transfer rounds; no node waits for another.
//  5. A node drops a partition as soon as the old version is retired there, while other partitions still
//     move, and never before.
package rebalance
