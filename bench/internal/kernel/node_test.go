//go:build linux

package kernel

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// Paths in the guest.
const (
	dataDir    = "/var/lib/granary"
	blockMount = "/mnt/disk1"
	blockDir   = blockMount + "/granary"
	configFile = "/etc/granary/granary.toml"
	nodeLog    = "/run/node.log"
	exitFile   = "/run/node.exit" // receives the node's exit code
)

const bucket = "test"

// Sizes of objects, in bytes, that are stored in the metadata's tree, in a value file, and as a block.
const (
	treeObjectSize  = 1800
	valueObjectSize = 9000
	blockObjectSize = 50_000
)

// mkfsExt4 writes all tables at once, and keeps them small. Otherwise the kernel would write them in the
// background, and so notice a missing disk on behalf of the node.
const mkfsExt4 = "mkfs.ext4 -q -b 4096 -N 8192 -J size=4 -E nodiscard,lazy_itable_init=0,lazy_journal_init=0 "

// mountDataDrive puts the data directory on a new internal drive.
func (t *trial) mountDataDrive() {
	d := t.addDrive("data", scsi)
	t.shell(mkfsExt4 + d.partition)
	t.shell("mount --mkdir " + d.partition + " " + dataDir)
}

// appendToFile adds text to a file in the guest, which it creates if necessary.
func (t *trial) appendToFile(path, text string) {
	t.shell(fmt.Sprintf("mkdir -p %s; cat >>%s <<'END'\n%s\nEND", filepath.Dir(path), path, text))
}

// configureNode writes the configuration of the guest's node, with its blocks in the given directory. It also
// relays the admin socket, so that t.node accepts commands as if it were a local node.
func (t *trial) configureNode(blocks string) {
	const relayAddress = guestIP + ":3999"
	spec := cluster.NodeSpec{Name: "guest", S3: guestIP + ":3900", Peers: guestIP + ":3901"}
	t.appendToFile(configFile, fmt.Sprintf(`
		data = { dir = %q, block_dir = %q }
		s3 = { listen = %q, allow_http = true }
		peers = { listen = %q }`, dataDir, blocks, spec.S3, spec.Peers))
	t.node = t.addNode(spec)

	t.shell(fmt.Sprintf("systemd-socket-activate -l %s /lib/systemd/systemd-socket-proxyd %s >/dev/null 2>&1 &",
		relayAddress, dataDir+"/admin.sock"))
	t.Must(os.Mkdir(t.node.DataDir, 0o700))
	listener := t.Get(net.Listen("unix", filepath.Join(t.node.DataDir, "admin.sock")))
	context.AfterFunc(t.Context(), func() { listener.Close() })
	t.goInNetwork(func() { harness.RelayConnections(listener, relayAddress, 0) })
}

// addNode adds a node to t.cluster, without starting it.
func (t *trial) addNode(spec cluster.NodeSpec) *cluster.Node {
	o := cluster.Options{Binary: t.Binary, Folder: t.Dir, Env: []string{"GRANARY_S3_ALLOW_HTTP=true"}}
	n := o.PrepareNode(spec)
	t.cluster.Nodes = append(t.cluster.Nodes, n)
	return n
}

// startNode starts the guest's node without a supervisor, and waits until it answers.
func (t *trial) startNode() {
	t.shell(fmt.Sprintf("rm -f %[1]s; (set +e; granary server --config %s; echo $? >%[1]s) >>%[3]s 2>&1 &",
		exitFile, configFile, nodeLog))
	t.await("the start of the node", func() error {
		if _, err := t.tryShell("test -s " + exitFile); err == nil {
			t.Fatalf("the node did not start:\n%s", t.shell("tail -n 20 "+nodeLog))
		}
		_, err := t.fetchStatus(t.node)
		return err
	})
}

// stopNode stops the node of startNode if it still runs, and returns its exit code.
func (t *trial) stopNode() string {
	t.shell("kill $(pidof granary) || true")
	return t.awaitShell("the exit of the node", "grep . "+exitFile)
}

// saveNodeLog copies the node's log out of the guest, to a file that is searched for panics.
func (t *trial) saveNodeLog() {
	if t.node == nil || t.qmp("query-status", nil) != "running" {
		return
	}
	log := t.Get(cluster.OpenLog(t.node.LogFile))
	text := t.shell("cat " + nodeLog + " 2>/dev/null || journalctl -t granary -t systemd | cat")
	t.Get(fmt.Fprintln(log, text))
}

// runCommand runs a granary command against a running node.
func (t *trial) runCommand(n *cluster.Node, args ...string) string {
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	output, err := n.RunCommand(ctx, args...)
	t.record("granary %v: %s", args, output)
	t.Must(err)
	return output
}

// initSingleNode turns the running node into a store with one replica, a bucket and some objects.
func (t *trial) initSingleNode() {
	t.runCommand(t.node, "init", "--replicas", "1", "--zone", "home")
	t.createBucket()
}

// createBucket waits for the cluster, and creates an access key, the bucket and some objects.
func (t *trial) createBucket() {
	t.awaitHealthy()
	key := t.Get(t.node.CreateKey(t.Context(), "test", "--create-buckets"))
	t.cluster.Key = key
	t.Get(t.sendRequest(0, http.MethodPut, "", nil))
	t.objects = map[string][]byte{}
	t.putObjects(treeObjectSize, valueObjectSize, blockObjectSize)
}

func (t *trial) fetchStatus(n *cluster.Node) (status statusapi.Status, err error) {
	err = admin.GetStatus.Call(t.Context(), n.AdminClient(time.Minute), statusapi.StatusQuery{}, &status)
	return status, err
}

// awaitStatus waits until the status of a node meets a condition.
func (t *trial) awaitStatus(n *cluster.Node, timeout time.Duration, event string, isMet func(statusapi.Status) bool) {
	t.awaitWithin(timeout, event, func() error {
		status, err := t.fetchStatus(n)
		if err == nil && !isMet(status) {
			err = fmt.Errorf("node %s is %s %q", n.Name, status.Health.State, status.Health.Reasons)
		}
		t.record("status: %v", err)
		return err
	})
}

func (t *trial) awaitHealthy() {
	t.awaitStatus(t.node, stepTimeout, "a healthy node", func(s statusapi.Status) bool {
		return s.Ready && s.Health.State == diagnosis.Healthy
	})
}

// sendRequest sends an S3 request for a key to the node with the given index, and returns the body of the
// response.
func (t *trial) sendRequest(node int, method, key string, body []byte) ([]byte, error) {
	t.record("%s %s", method, key)
	conn := lights3.Conn{Cluster: &t.cluster, Node: node}
	defer conn.Close()
	return conn.Send(lights3.Request{Method: method, Path: "/" + bucket + "/" + key, Body: body})
}

// putObject stores random content through the node with the given index.
func (t *trial) putObject(node int, key string, size int) error {
	content := make([]byte, size)
	rand.Read(content)
	_, err := t.sendRequest(node, http.MethodPut, key, content)
	if err == nil {
		t.objects[key] = content
	}
	return err
}

// putObjects stores a new object of each size through the guest's node.
func (t *trial) putObjects(sizes ...int) {
	for _, size := range sizes {
		t.Must(t.putObject(0, rand.Text(), size))
	}
}

// expectRecovery waits until the guest's node is healthy. It must then accept uploads, and serve every object
// that was acknowledged.
func (t *trial) expectRecovery() {
	t.awaitHealthy()
	t.putObjects(treeObjectSize, valueObjectSize, blockObjectSize)
	for key, want := range t.objects {
		got := t.Get(t.sendRequest(0, http.MethodGet, key, nil))
		if !bytes.Equal(got, want) {
			t.Fatalf("object %s differs from its last acknowledged content", key)
		}
	}
}
