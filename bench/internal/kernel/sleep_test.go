//go:build linux

package kernel

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

const (
	// sleepTime exceeds the shortest pause that a node promises to notice, which is about five seconds.
	sleepTime = 10 * time.Second
	// abandonedKey is the object that a client is overwriting when the machine falls asleep.
	abandonedKey = "abandoned"
)

// checkSuspension suspends a single node to RAM. It must restart itself, without completing a running upload.
func checkSuspension(t *trial) {
	t.mountDataDrive()
	t.configureNode(dataDir + "/blocks")
	t.startNode()
	t.initSingleNode()
	t.Must(t.putObject(0, abandonedKey, blockObjectSize))

	t.expectRestartAfterSleep("this machine was suspended", func(sendLastByte func()) {
		t.sendScript("echo mem >/sys/power/state") // returns only after the wake-up
		t.awaitQEMU("query-status", "suspended")
		sendLastByte()
		t.Sleep(sleepTime)
		t.qmp("system_wakeup", nil)
		t.readAgentAnswer()
	})
	t.expectRecovery()
}

// checkPause stops all clocks of one of three nodes. It must learn that from a peer and restart itself, without
// completing a running upload over newer content.
func checkPause(t *trial) {
	t.mountDataDrive()
	t.configureNode(dataDir + "/blocks")
	t.startNode()
	t.initThreeNodes()

	t.expectRestartAfterSleep("a peer reports that this machine was paused", func(sendLastByte func()) {
		t.qmp("stop", nil)
		sendLastByte()
		for _, peer := range t.cluster.Nodes[1:] {
			t.awaitStatus(peer, stepTimeout, "the loss of the connection", func(s statusapi.Status) bool {
				return slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return !n.Self && !n.Connected })
			})
		}
		t.Must(t.putObject(1, abandonedKey, blockObjectSize))
		t.Sleep(sleepTime)
		t.qmp("cont", nil)
	})
	t.setGuestClock()
	t.expectRecovery()
}

var joinToken = regexp.MustCompile(`granary-join-[\w-]+`)

// initThreeNodes forms a cluster of the running node and two others outside the guest.
func (t *trial) initThreeNodes() {
	t.runCommand(t.node, "init", "--replicas", "3", "--zone", "home")
	for i, name := range []string{"paris", "lyon"} {
		peer := t.addNode(cluster.NodeSpec{
			Name:  name,
			S3:    fmt.Sprintf("%s:%d", hostIP, 4000+i),
			Peers: fmt.Sprintf("%s:%d", hostIP, 5000+i),
		})
		token := joinToken.FindString(t.runCommand(t.node, "node", "invite"))
		t.Must(peer.StartProcess("join", token, "--zone", name))
	}
	t.createBucket()
}

// expectRestartAfterSleep calls sleep while the node waits for the last byte of an upload. Afterwards, that
// upload must fail, and the node must log the message and start again.
func (t *trial) expectRestartAfterSleep(message string, sleep func(sendLastByte func())) {
	client := t.Get(t.cluster.S3Client(0))
	url := t.Get(client.PresignedPutObject(t.Context(), bucket, abandonedKey, time.Hour))
	conn := t.Get(t.cluster.DialS3(0))
	context.AfterFunc(t.Context(), func() { conn.Close() })
	t.Must(conn.SetDeadline(time.Now().Add(stepTimeout)))
	send := func(data []byte) {
		t.Get(conn.Write(data))
	}

	// The interim response proves that the node has authorized the request before it falls asleep.
	send(fmt.Appendf(nil, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\nExpect: 100-continue\r\n\r\n",
		url.RequestURI(), url.Host, valueObjectSize))
	responses := bufio.NewReader(conn)
	response := t.Get(http.ReadResponse(responses, nil))
	if response.StatusCode != http.StatusContinue {
		t.Fatalf("the node refused the upload: %s", response.Status)
	}
	send(make([]byte, valueObjectSize-1))

	sleep(func() { send([]byte{0}) })

	if response, err := http.ReadResponse(responses, nil); err == nil && response.StatusCode == http.StatusOK {
		t.Fatalf("the node completed an upload from before its sleep")
	}
	t.awaitShell("the restart of the node", fmt.Sprintf("sed -n '/%s/,$p' %s | grep msg=ready", message, nodeLog))
}
