// Package crash injects faults into clusters of real processes under client load, and verifies the clients'
// history with the checkers of sim/check. Every acknowledged object must be intact at the end, and no read
// may be stale.
//
// Nodes are killed with SIGKILL at random times. A binary built with failpoints can also kill itself between
// two durable steps; see [Failpoints]. Before a node restarts, granary check reads all of its data and must
// report no errors.
//
// Killing a process does not discard its unsynced writes. [CheckPowerCuts] does, by stopping the file system
// too. A journal makes many missing syncs harmless even then, so prod/internal/system/powercut tests each in a model.
//
// [CheckDiskErrors] runs a single node on a drive that fails reads or writes for a while, and then works again.
//
// Other tests freeze a node or a disk, fill a disk, drop packets ([NetworkFaults]) and put nodes behind NAT
// ([NATFaults]). [CheckErasureKills] and [CheckConversion] test erasure coding.
package crash
