// Package diagnosis judges a node and its cluster: their health and fault tolerance, and all warnings with their
// remedies. Each node has one [Service], which supplies the status of the admin API, the alerts, and the warnings that
// the node sends to its peers. It changes nothing in the cluster.
//
// This package is not public API, and may change at any time.
package diagnosis
