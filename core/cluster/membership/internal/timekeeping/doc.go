// Package timekeeping compares a node's clocks with those of its peers. It corrects the hybrid logical clock by the
// majority's wall clocks, keeps the compliance clock that times object lock, and stores both across restarts.
//
// It sends no messages and does not know the membership document: package membership passes in the readings from
// gossip, and functions that name the voters.
package timekeeping
