package cli

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// TestMergeAfterAllNodesWereRestored restores three nodes from snapshots of different times, and follows the status
// until the cluster serves the newest state that any of them had. The guide then brings back the later changes,
// which only the replication destination has.
func TestMergeAfterAllNodesWereRestored(t *testing.T) {
	t.Parallel()
	f := &adviceFollower{sandbox: newSandbox(t)}
	withReplica((*sandbox).startCluster)(f.sandbox)
	addresses, snapshots := map[string]string{}, map[string]string{}
	for _, n := range f.awaitStatus(func(statusapi.Status) bool { return true }).Nodes {
		addresses[n.Name] = n.Address
	}
	takeSnapshot := func(name string) {
		snapshots[name] = f.find(`\d{4}-\d\d-\d\dT[-\d.]+Z`, "GRANARY_DATA_DIR="+name+" granary snapshot create")
	}
	start := func(name string) {
		f.nodes[name] = f.start("exec granary server", "GRANARY_DATA_DIR="+name, "GRANARY_NODE_NAME="+name,
			"GRANARY_PEERS_ADVERTISE="+addresses[name], "GRANARY_S3_LISTEN=127.0.0.1:0",
			"GRANARY_K2V_LISTEN=127.0.0.1:0", "GRANARY_WEB_LISTEN=127.0.0.1:0")
	}

	f.run("granary bucket create archive --owner me; granary import files archive; granary key create revoked")
	f.find("no merge is needed", "! granary node merge-replicas --yes")
	takeSnapshot("beta")
	f.run("head -c 100000 /dev/urandom > files/late; granary key delete revoked; granary import files archive")
	changeData(f.sandbox)
	takeSnapshot("alpha") // a write quorum includes alpha or gamma
	takeSnapshot("gamma")
	f.run("granary bucket create lost --owner me")
	changeAndReplicate(f.sandbox) // only the replica keeps this round
	for name, snapshot := range snapshots {
		f.nodes[name].signal(syscall.SIGKILL)
		f.nodes[name].awaitExit()
		restore := "GRANARY_DATA_DIR=" + name + " granary snapshot restore " + snapshot
		f.find("(?s)granary node reset.*--last-resort", "! "+restore)
		f.run(restore + " --last-resort")
	}

	start("alpha")
	start("beta")
	advice := f.awaitAdvice("replicas-deadlocked")
	f.find("legal holds.*confirmation is required", "! granary node merge-replicas")
	f.find("gamma .* is offline", "! "+advice[0]+" --yes")
	start("gamma")
	f.awaitStatus(func(s statusapi.Status) bool {
		return !slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return !n.Connected || !n.Syncing })
	})
	f.follow(advice...)
	f.awaitSettled()

	f.awaitAdvice("merge-unconfirmed")
	confirmRecovery(f.sandbox)
	checkRecovered(f.sandbox)
	f.awaitStatus(func(s statusapi.Status) bool { return !strings.Contains(s.Warnings.String(), "merge") })
	if text := f.run("granary key list; granary bucket list"); strings.Contains(text, "revoked") ||
		strings.Contains(text, "lost") {
		t.Errorf("want neither the revoked key nor the bucket that no snapshot has:\n%s", text)
	}
	f.awaitAdvice("recovery-hold") // no replica has the blocks of the lost bucket's objects
	f.run("granary verify --full --wait")
	f.stopNode("beta")
	f.run("granary salvage beta --to rescued; diff -r files rescued/objects/archive")
	f.find(`(?s)\dZ.*\dZ`, "GRANARY_DATA_DIR=beta granary snapshot list") // the merge has taken another
}
