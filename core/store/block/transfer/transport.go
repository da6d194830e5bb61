package transfer

import (
	"context"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/aead"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// writingMax and readingMax are the numbers of buffers for the uploads and downloads that a node
	// coordinates. inboundMax and servingMax are the numbers of buffers for blocks that other nodes send and
	// fetch.
	writingMax = 32
	readingMax = 64
	inboundMax = 24
	servingMax = 12
	// extraWritingMax is the number of further buffers for uploads in a cluster with a single replica. The speed of its
	// hard disk depends on how many blocks share each sync, and no slow third replica can fill these buffers.
	extraWritingMax = 24
	// resyncServingMax is the total size of the buffers for blocks that other nodes fetch for resync.
	resyncServingMax = 8 << 20
	// assemblingMax limits the fragments that the downloads of a node fetch at a time, not counting hedged
	// requests. The buffers for fragments are bounded by this and by the holders of other buffers, so gatheringMax
	// is only a backstop.
	assemblingMax = 64
	gatheringMax  = 256
	// servingTimeout replaces BufferTimeout for blocks that other nodes fetch. An uplink of 5 Mbit/s needs
	// 20 s to drain that pool once.
	servingTimeout = 45 * time.Second
)

// Topology is the view of the cluster that the block store needs: replica placement, node proximity and
// membership.
type Topology interface {
	View(layout.Prefix) (migration.View, error)
	Nearest([]rt.NodeID) []rt.NodeID
	HedgeDelay([]rt.NodeID) time.Duration
	SameZone(rt.NodeID) bool
	Zone(rt.NodeID) layout.ZoneName
	Describe(rt.NodeID) string
	// DataHolders returns the members that may hold blocks under any layout: every member that is not marked
	// lost.
	DataHolders() []rt.NodeID
	FetchDocument(context.Context, rt.NodeID) error
}

// Config holds the dependencies of a Transport. All fields are required.
type Config struct {
	Env      rt.Env
	Local    *local.Store
	Topology Topology
	Quorum   *quorum.RoundRunner
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group, which runs background work
	// Spool creates the temporary files that hold the content of slow clients.
	Spool SpoolFileFactory
	// SpoolCipher encrypts those files.
	SpoolCipher aead.Cipher
}

// Transport holds the components that move the blocks of one node. All of them are safe for concurrent use.
type Transport struct {
	Links     *Links
	Sender    *Sender
	Fetcher   *Fetcher
	Forwarder *Forwarder
	Buffers   *ClientBuffers
}

// New returns a node's transport, and registers its RPC handlers with the endpoint.
func New(c Config) *Transport {
	memory := c.Local.Memory
	links, transit := newLinks(c), newTransitTracker(c.Env)
	buffers := newClientBuffers(c.Env, memory, c.Spool, c.SpoolCipher, links.HasSingleReplica)
	sender := &Sender{Config: c, links: links, transit: transit}
	fetcher := &Fetcher{
		Config:     c,
		links:      links,
		reading:    buffers.reading,
		gathering:  memory.NewPool("gathering", gatheringMax),
		assembling: rt.NewSemaphore(c.Env, assemblingMax),
		ranges:     &rangeCache{env: c.Env, group: c.Group, lock: c.Env.NewLock()},
	}
	fwd := &Forwarder{s: sender, buffers: memory.NewPool("forwarding", forwardTasks), lock: c.Env.NewLock()}

	srv := newServer(c, transit, fwd)
	rpc.HandleBody(c.Endpoint, methodPut, srv.handlePut)
	rpc.HandleBody(c.Endpoint, methodPutBatch, srv.handlePutBatch)
	rpc.HandleBody(c.Endpoint, methodGet, srv.handleGet)
	rpc.Handle(c.Endpoint, methodWriteStripe, srv.handleWriteStripe)
	rpc.Handle(c.Endpoint, methodReadStripe, srv.handleReadStripe)
	rpc.Handle(c.Endpoint, methodAddRef, srv.handleRefer)
	rpc.Handle(c.Endpoint, methodPresenceQuery, srv.handlePresenceQuery)
	rpc.Handle(c.Endpoint, methodFindDuplicate, srv.handleBucketQuery)
	return &Transport{Links: links, Sender: sender, Fetcher: fetcher, Forwarder: fwd, Buffers: buffers}
}
