package world

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/store/identity"
	"granary/sim/wire"
)

// AwaitReadiness checks the readiness of a settled cluster without relays, after links were cut or machines stopped.
// Among the nodes with a lease, exactly those that reach the most quorums must end up ready. Meanwhile, the nodes must
// never all yield to each other. It runs the simulation.
func (w *World) AwaitReadiness() error {
	const (
		step    = 250 * time.Millisecond
		waitMin = 20 * time.Second
		waitMax = 2 * time.Minute
	)
	start := w.Sched.Now()
	lastReadyAt := start
	for {
		if err := w.Sched.Run(step); err != nil {
			return err
		}
		var ready, yielding []*Machine
		for _, m := range w.Machines {
			if m.Down() {
				continue
			}
			if err := m.Node.CheckServing(); err == nil {
				ready = append(ready, m)
				lastReadyAt = w.Sched.Now()
			} else if errors.Is(err, health.ErrPeerHasMoreQuorums) {
				yielding = append(yielding, m)
			}
		}

		// The others need the window to learn that the best node has lost its lease.
		if len(yielding) > 0 && w.Sched.Now()-lastReadyAt > health.ComparisonWindow+step {
			return fmt.Errorf("%s yields to another node, but none is ready", yielding[0].Name)
		}
		waited := w.Sched.Now() - start
		if waited < waitMin {
			continue
		}
		if err := w.checkBestAreReady(ready, yielding); err == nil || waited >= waitMax {
			w.Env.Sometimes("a node yielded to one with more quorums", len(yielding) > 0)
			return err
		}
	}
}

func (w *World) checkBestAreReady(ready, yielding []*Machine) error {
	serving := slices.Concat(ready, yielding)
	var counts []int
	for _, m := range serving {
		counts = append(counts, w.countReachableQuorums(m))
	}
	for i, m := range serving {
		isReady, best := i < len(ready), slices.Max(counts)
		if isReady != (counts[i] == best) {
			return fmt.Errorf("%s reaches %d quorums, and the best node %d, but its readiness is %v",
				m.Name, counts[i], best, isReady)
		}
	}
	return nil
}

// countReachableQuorums counts read and write quorums by the network model, and not by the node's connections.
func (w *World) countReachableQuorums(from *Machine) (count int) {
	reached := map[rt.NodeID]bool{}
	for _, m := range w.Machines {
		hasPath, _ := w.Net.Model().Reaches(from.Name, m.Name) // fails only for an unknown name
		reached[m.ID] = m == from || (hasPath && !m.Down())
	}
	reaches := func(id rt.NodeID) bool { return reached[id] }

	v := from.Node.Cluster().Layouts().Layout
	for p := range layout.Partition(v.Params.Partitions) {
		first, _ := p.Range(v.Params.Partitions)
		set := v.QuorumSet(first)
		if set.HasReadQuorum(reaches) {
			count++
		}
		if set.HasWriteQuorum(reaches) {
			count++
		}
	}
	return count
}

// FetchWarnings returns the warnings in the status of a running machine. It runs the simulation.
func (w *World) FetchWarnings(m *Machine) (health.Warnings, error) {
	var status statusapi.Status
	err := w.Do(time.Minute, func(ctx context.Context) error {
		return admin.GetStatus.Call(ctx, w.AdminClient(m), statusapi.StatusQuery{Brief: true}, &status)
	})
	return status.Warnings, err
}

// CheckOfflineReported checks that the status at observer warns about a stopped machine, if that has a role.
func (w *World) CheckOfflineReported(observer, stopped *Machine) error {
	role, hasRole := observer.Node.Cluster().Layouts().Layout.Role(stopped.ID)
	if !hasRole {
		return nil
	}
	w.Env.Sometimes("a gateway was stopped for good", !role.IsStorageNode())
	warnings, err := w.FetchWarnings(observer)
	if err != nil {
		return err
	}
	for _, warning := range warnings {
		if warning.Subject == stopped.ID.String() && strings.HasSuffix(warning.Kind, "-offline") {
			return nil
		}
	}
	return fmt.Errorf("%s does not warn that %s is offline:\n%v", observer.Name, stopped.Name, warnings)
}

// CheckRecreatedBucket deletes an empty bucket, creates it again and uploads an object, all through the machine with
// the index creator. It then reads the object at once through the machine other, which must not take it for missing. It
// returns the status of the last request that it has sent, and stops at the first that fails.
func (w *World) CheckRecreatedBucket(key identity.Key, name string, creator, other int) (int, error) {
	bucket, object := "/"+name, "/"+name+"/key"
	for _, request := range []wire.Request{
		{Method: "DELETE", Target: bucket},
		{Method: "PUT", Target: bucket},
		RandomUpload(object, 100),
	} {
		status, err := w.SendS3(creator, key, request)
		if err != nil || status >= http.StatusMultipleChoices {
			return status, err
		}
	}

	status, err := w.SendS3(other, key, wire.Request{Method: "GET", Target: object})
	w.Env.Sometimes("a recreated bucket was read behind a broken link", status == http.StatusOK)
	if err == nil && status != http.StatusOK && status != http.StatusServiceUnavailable {
		err = fmt.Errorf("GET %s: status %d just after the bucket was recreated", object, status)
	}
	return status, err
}
