// Package crash injects faults into clusters of real processes under client load, and verifies the clients'
// history with the checkers of sim/check. Every acknowledged object must be intact at the end, and no read
// may be stale. "make crash" runs the tests; see package proctest for their flags. Other packages may use [Load].
//
// Nodes are killed with SIGKILL at random times. A binary built with failpoints can also kill itself between
// two durable steps; see [Failpoints]. Before a node restarts, granary check reads all of its data and must
// report no errors.
//
// Killing a process does not discard its unsynced writes. TestPower does, by stopping the file system
// too. A journal makes many missing syncs harmless even then, so prod/internal/system/powercut tests each in a model.
//
// TestErrors runs a single node on a drive that fails reads or writes for a while, and then works again.
//
// Other tests freeze a node or a disk, fill a disk, drop packets and put nodes behind NAT.
// TestErasure and TestConversion test erasure coding.
package crash
