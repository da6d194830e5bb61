// Package migration defines the rules for moving a cluster from one layout version to the next while reads
// and writes continue.
//
// The coordinator of a request obtains a [View], which lists a partition's replica sets in the live layout
// versions, and sends the view's [Plan] with the request. Each replica checks the plan against the [Guard] in
// its store ([AdmitWrite], [AdmitRead]). It rejects requests based on an outdated layout, and responds only
// for data that it is known to hold completely.
//
// A request's anchor is the layout version whose replica set serves its reads and decides its writes. A node
// read-fences a version by rejecting all requests anchored in it. A store is in sync with a version if it
// holds all acknowledged data that the version assigns to it. Partitions migrate in numbered groups called
// steps, and a straggler is a node that is not yet in sync with the newest version.
//
// Views and guards are computed by a [RoutingState] from the current and previous layout ([Layouts]) and each
// node's migration progress ([NodeProgress]). core/cluster/membership persists and gossips these inputs, and
// core/service/rebalance moves the data. DESIGN.md describes the phases of a migration and why no data is
// lost.
//
// This package is part of granary's public API.
package migration
