// Package migration takes the cluster from one layout to the next, while reads and writes go on.
//
// It has the values that every part of a node needs for that. A coordinator gets a [View]: the replica sets
// of a partition in the live versions. It sends the [Plan] of the view with each request. A replica checks
// the plan against the [Guard] of its store ([AdmitWrite], [AdmitRead]), and answers only for what the
// store holds.
//
// A [State] has all that follows from what the members know: the newest layout, the one before ([Layouts]),
// and what each node has done ([NodeProgress]). core/cluster/membership stores and spreads these. Package mover moves
// the data. DESIGN.md has the steps of a migration, and why no data is lost.
package migration
