// Package linear runs clients against a baseline store while injecting network and node faults, and checks
// the resulting history with Porcupine. A history is linearizable if every request can be assigned an instant
// between its start and its end such that each read returns the latest write. granary gives a weaker
// guarantee for objects; linearizability is the reason to choose a leader-based or lock-based store.
//
// A failed write may take effect at any time after its start, or never.
package linear
