package backupcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/cluster/membership"
	"granary/core/service/nodeinfo"
	"granary/netsim"
	"granary/prod/internal/backup/repository"
	"granary/sim/model/driver"
	"granary/sim/world"
)

const bucketName = "photos"

// objects has the contents of each key's versions, oldest first. A delete marker is empty.
type objects map[string][]string

func (o objects) hasCurrent(key string) bool { return len(o[key]) > 0 && o[key][len(o[key])-1] != "" }

// simulatedCluster is a real node in the simulator, together with a model of its only bucket.
type simulatedCluster struct {
	*world.World
	clients     *world.Clients
	adminAPI    http.Handler
	objects     objects
	isVersioned bool
}

var ownerKey = driver.Credentials{ID: "GKOWNER", Secret: "the-secret-of-the-owner"}

// startCluster starts a cluster with an empty bucket or, if origin is not nil, one that awaits its restore.
func (h *history) startCluster(origin *clusterapi.BackupOrigin) (*simulatedCluster, error) {
	topology := netsim.UniformTopology("home", 1, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(uint64(len(h.clusters)+1), topology)
	o.Sched.Epoch = h.disk.now
	w, err := world.New(o)
	if err != nil {
		return nil, err
	}
	c := &simulatedCluster{World: w, clients: w.NewClients(), objects: objects{}}
	h.clusters = append(h.clusters, c)

	m := w.Machines[0]
	request := clusterapi.InitRequest{From: origin}
	request.Replicas, request.Partitions = 1, 16
	request.Zone, request.Capacity = "home", o.Capacity
	err = errors.Join(
		w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }),
		w.Do(time.Minute, func(ctx context.Context) error {
			return admin.InitCluster.Call(ctx, w.AdminClient(m), request, nil)
		}),
		w.Sched.RunUntil(time.Minute, w.LayoutSettled))
	if err != nil || origin != nil {
		return c, err
	}
	key := fmt.Sprintf(`{"id":%q,"secret":%q,"name":"owner","create_buckets":true}`, ownerKey.ID, ownerKey.Secret)
	return c, errors.Join(
		c.send(driver.Admin, "POST", "/v1/keys/import", key),
		c.send(driver.S3, "PUT", "/"+bucketName, ""))
}

func (c *simulatedCluster) send(api driver.API, method, target, body string) error {
	m := driver.Message{API: api, Method: method, Target: target, Header: http.Header{}, Body: []byte(body)}
	if api == driver.S3 {
		m.Key = ownerKey
	}
	return c.Do(time.Hour, func(context.Context) error {
		reply, err := c.clients.Send(m)
		if err == nil && reply.Status >= http.StatusMultipleChoices {
			return fmt.Errorf("%s %s: %d %s", method, target, reply.Status, reply.Body)
		}
		return err
	})
}

// serveAdmin serves a request at a given time. It sets the wall clocks of the node and its clients, because simulating
// the days in between would take too long, and confirms a jump as an owner would.
func (c *simulatedCluster) serveAdmin(now time.Time, w http.ResponseWriter, r *http.Request) error {
	m, isJump := c.Machines[0], now.Sub(c.Env.Wall()).Abs() > time.Hour
	c.Env.SetWallOffset(0)
	offset := now.Sub(c.Env.Wall())
	c.Env.SetWallOffset(offset)
	m.SetWallOffset(offset)

	serve := func(ctx context.Context, cluster *membership.Cluster) error {
		if isJump {
			if _, err := cluster.Clocks().ConfirmDate(ctx, now.Truncate(day)); err != nil {
				return err
			}
		}
		if c.adminAPI == nil { // World.ServeAdmin builds one for each request, which takes a third of the time
			describe := func(context.Context) nodeinfo.Process { return nodeinfo.Process{Name: m.Name} }
			c.adminAPI = m.Node.Admin(admin.Config{ProcessInfo: describe, Ready: m.Node.Ready}).WithoutAuth()
		}
		c.adminAPI.ServeHTTP(w, r.WithContext(ctx))
		return nil
	}
	return c.Do(time.Minute, func(ctx context.Context) error { return c.WithCluster(ctx, m, serve) })
}

func (c *simulatedCluster) putObject(key, content string) error {
	if !c.isVersioned {
		delete(c.objects, key)
	}
	c.objects[key] = append(slices.Clone(c.objects[key]), content)
	return c.send(driver.S3, "PUT", "/"+bucketName+"/"+key, content)
}

func (c *simulatedCluster) deleteObjects(keys []string) (err error) {
	for _, key := range keys {
		if !c.objects.hasCurrent(key) {
			continue
		}
		c.objects[key] = append(slices.Clone(c.objects[key]), "")
		if !c.isVersioned {
			delete(c.objects, key)
		}
		err = errors.Join(err, c.send(driver.S3, "DELETE", "/"+bucketName+"/"+key, ""))
	}
	return err
}

// disk is a destination in memory. It also has the clock of the history.
type disk struct {
	files  map[string]file
	now    time.Time
	writes int
}

type file struct {
	data     []byte // never modified in place
	modified time.Time
	sequence int // the value of disk.writes after it was written
}

func (d *disk) advance(by time.Duration) { d.now = d.now.Add(by) }

func (d *disk) clone() *disk { return &disk{maps.Clone(d.files), d.now, d.writes} }

// listNewestFirst returns the names that have a prefix.
func (d *disk) listNewestFirst(prefix string) (names []string) {
	for name := range d.files {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(d.files[b].sequence, d.files[a].sequence) })
	return names
}

type faultKind string

const (
	kill          faultKind = "killed"
	terminate     faultKind = "stopped by a signal"
	loseReports   faultKind = "unable to report to the cluster"
	refuseObjects faultKind = "unable to read objects"
)

// fault disturbs a command. The zero value does not.
type fault struct {
	kind faultKind
	// point is when the fault begins. There is one point before and one after each change at the destination, and each
	// report of findings.
	point int
	// uptime, if not 0, replaces point. The line is then slow, and the fault begins when this time has passed.
	uptime time.Duration
}

func (f fault) String() string {
	if f.kind == "" {
		return ""
	}
	return fmt.Sprintf(", %s at point %d", f.kind, f.point)
}

// slowDownload is the time that a pack of data takes on a slow line.
const slowDownload = 10 * time.Minute

var errInterrupted = errors.New("the test has interrupted the command")

// process connects one command to a disk and a cluster, and injects its fault. A killed process can no longer reach
// either, so nothing that it does while it unwinds has any effect.
type process struct {
	disk    *disk
	cluster *simulatedCluster
	fault   fault
	cancel  context.CancelFunc

	mu       sync.Mutex
	points   int
	elapsed  time.Duration // spent on slow downloads
	active   faultKind     // empty until the fault has begun
	download []string      // the packs and original index files that were read whole, in order
	// handled is the length of the part of download after which the command has gone on to other packs.
	handled int

	output strings.Builder
	err    error // the result of the command
}

func (p *process) beginFault() {
	p.active = p.fault.kind
	if p.active == kill || p.active == terminate {
		p.cancel()
	}
}

func (p *process) passPoint() {
	if p.fault.uptime == 0 && p.points == p.fault.point {
		p.beginFault()
	}
	p.points++
}

// access runs an operation, unless the process has been killed.
func (p *process) access(isChange bool, operation func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isChange {
		p.passPoint()
		defer p.passPoint()
	}
	if p.active == kill {
		return errInterrupted
	}
	return operation()
}

func isPack(name string) bool { return name[0] == 'p' || name[0] == 'q' }

func (p *process) Now() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.disk.now
}

func (p *process) ReadFile(name string, isWhole bool) (data []byte, err error) {
	err = p.access(false, func() error {
		f, ok := p.disk.files[name]
		if !ok {
			return fs.ErrNotExist
		}
		if isWhole && name[0] == 'p' && p.fault.uptime > 0 {
			p.disk.advance(slowDownload)
			p.elapsed += slowDownload
			if p.elapsed > p.fault.uptime {
				p.beginFault()
				return errInterrupted
			}
		}
		if isWhole && isPack(name) {
			p.handled = len(p.download)
		}
		if isWhole && (isPack(name) || name[0] == 'x') {
			p.download = append(p.download, name)
		}
		data = f.data
		return nil
	})
	return data, err
}

func (p *process) WriteFile(name string, data []byte) error {
	return p.access(true, func() error {
		if isPack(name) {
			p.handled = len(p.download)
		}
		p.disk.writes++
		p.disk.advance(100 * time.Millisecond)
		p.disk.files[name] = file{data, p.disk.now, p.disk.writes}
		return nil
	})
}

func (p *process) RemoveFile(name string) error {
	return p.access(true, func() error {
		delete(p.disk.files, name)
		return nil
	})
}

func (p *process) ListFiles(prefix string, visit func(name string, size int, modified time.Time)) error {
	return p.access(false, func() error {
		for name, f := range p.disk.files {
			if strings.HasPrefix(name, prefix) {
				visit(name, len(f.data), f.modified)
			}
		}
		return nil
	})
}

var _ repository.SimulatedDestination = (*process)(nil)

// Write collects the command's output.
func (p *process) Write(text []byte) (int, error) {
	return len(text), p.access(false, func() error {
		p.output.Write(text)
		return nil
	})
}

// RoundTrip serves a request to the admin API.
func (p *process) RoundTrip(r *http.Request) (*http.Response, error) {
	request := httptest.NewRequest(r.Method, r.URL.RequestURI(), readAhead(r.Body))
	request.Header = r.Header
	response := httptest.NewRecorder()
	err := p.access(r.URL.Path == "/v1/backup/findings", func() error {
		switch {
		case r.Context().Err() != nil:
			return r.Context().Err()
		case p.active == loseReports && r.Method == http.MethodPost:
			return errInterrupted
		case p.fault.kind == refuseObjects && r.URL.Query().Has("key"):
			p.beginFault()
			http.Error(response, `{"code":"denied","message":"refused by the test"}`, http.StatusForbidden)
			return nil
		}
		return p.cluster.serveAdmin(p.disk.now, response, request)
	})
	if err != nil {
		return nil, err
	}
	return response.Result(), nil
}

// readAhead reads a request's body before the process is locked, because that of a restore comes from the disk.
func readAhead(body io.ReadCloser) io.Reader {
	if body == nil {
		return nil
	}
	defer body.Close()
	data, _ := io.ReadAll(body) // the node refuses a truncated body
	return bytes.NewReader(data)
}

// seededRandom replaces crypto/rand.Reader, because the names of packs decide the order of their verification. Each
// length has its own stream, so that the nonces that concurrent workers draw do not shift those names.
type seededRandom struct {
	mu      sync.Mutex
	seed    uint64
	streams map[int]*rand.ChaCha8
}

func newSeededRandom(seed uint64) *seededRandom {
	return &seededRandom{seed: seed, streams: map[int]*rand.ChaCha8{}}
}

func (r *seededRandom) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.streams[len(p)] == nil {
		var key [32]byte
		binary.BigEndian.PutUint64(key[:], r.seed)
		binary.BigEndian.PutUint64(key[8:], uint64(len(p)))
		r.streams[len(p)] = rand.NewChaCha8(key)
	}
	return r.streams[len(p)].Read(p)
}
