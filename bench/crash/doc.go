// Package crash breaks clusters of real processes while clients use them. The checkers of sim/check then
// judge what the clients saw. Every acknowledged object must be there at the end, byte for byte, and no read
// may be stale.
//
// A node is killed by SIGKILL at a random moment. A binary with failpoints can also kill itself between two
// durable steps; see [Points]. Before the next start, granary check reads everything on the disk, and must
// find no fault.
//
// Other tests freeze a node, fill a disk, and drop packets ([NetworkFaults]). Killed processes do not lose
// what a power cut loses; the simulator tests that.
package crash
