package years

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"granary/core/lib/kv/keyspace"
	"granary/sim/world"
)

// idleTime is the duration over which the activity of the idle cluster is measured.
const idleTime = 3 * time.Minute

// unit is the kind of a measurement. It determines the tolerance.
type unit string

const (
	records  unit = "records" // on the node that has most
	size     unit = "bytes"   // likewise
	activity unit = "idle"    // of the whole cluster
	memory   unit = "memory"  // elements that the first node holds
	passes   unit = "passes"  // of a job on the first node, since its start
)

type quantity struct {
	name string
	unit unit
}

// sample holds the measurements at the end of a year.
type sample map[quantity]int64

// measure lets the cluster idle, and measures its activity and its size.
func (s *simulation) measure() (sample, error) {
	out := sample{}
	err := inOrder(func() error { return s.w.Sched.Run(time.Minute) }, // until the work of the last hop is done
		func() error { return s.addActivity(out, -1) },
		func() error { return s.w.Sched.Run(idleTime) },
		func() error { return s.addActivity(out, 1) })
	if err != nil {
		return out, err
	}
	out[quantity{"tasks of all nodes", memory}] = int64(strings.Count(s.w.Sched.DescribeTasks(), "\n"))

	for _, m := range s.w.Machines {
		for q, n := range measureStore(m) {
			out[q] = max(out[q], n)
		}
		for _, job := range m.Node.Jobs().States() {
			if job.Error != "" {
				return out, fmt.Errorf("the job %s of %s fails in a healthy cluster: %s", job.Name, m.Name, job.Error)
			}
		}
	}

	first := s.w.Machines[0]
	if first.Boots() != 1 {
		return out, fmt.Errorf("%s has restarted", first.Name)
	}
	for _, job := range first.Node.Jobs().States() {
		out[quantity{job.Name, passes}] = job.Passes
	}
	heap := heapWalker{sample{}, map[reference]bool{}}
	heap.walk(reflect.ValueOf(first.Node), "")
	maps.Copy(out, heap.counts)
	return out, nil
}

// addActivity adds the cluster's counters to a sample, or subtracts them if sign is -1.
func (s *simulation) addActivity(to sample, sign int64) error {
	to[quantity{"events", activity}] += sign * int64(s.w.Sched.EventCount())
	for _, m := range s.w.Machines {
		if m.Down() {
			return fmt.Errorf("%s is down", m.Name)
		}
		traffic, err := s.w.Net.Model().Traffic(m.Zone)
		if err != nil {
			return err
		}
		to[quantity{"bytes sent", activity}] += sign * traffic.Sent
		to[quantity{"commits", activity}] += sign * m.Node.Tables().Store.KV().Stats().Commits
	}
	return nil
}

// measureStore counts everything that a machine stores.
func measureStore(m *world.Machine) sample {
	out := sample{{"block files", records}: int64(len(m.Disk.Files())), {"block files", size}: m.Disk.UsedBytes()}
	m.KV.Reader().Ascend(nil, nil, func(key, value []byte) bool {
		name := recordName(string(key))
		if table, _, err := m.Node.Tables().Store.Registry().ParseKey(key); err == nil {
			_, name, _ = table.Describe()
			name = "table " + name
		}
		out[quantity{name, records}]++
		out[quantity{name, size}] += int64(len(key) + len(value))
		return true
	})
	return out
}

// recordName returns the name under which a node-local record is counted: the first two segments of a readable key, or
// else its first byte; see package keyspace.
func recordName(key string) string {
	if key[0] != keyspace.ClusterDocument[0] {
		return fmt.Sprintf("prefix %#x", key[0])
	}
	segments := strings.SplitN(key[1:], "/", 3)
	return strings.Join(segments[:min(2, len(segments))], "/")
}

// heapWalker counts what is reachable from a node: the elements of maps and slices by the field that holds them, and
// other objects by their type. Unlike the size of the heap, this excludes the simulator, is deterministic, and names a
// leak. It does not see what only a closure or a task's stack refers to.
type heapWalker struct {
	counts sample
	seen   map[reference]bool
}

// boundedCaches are the types that grow up to a fixed limit, which the workload is too small to reach.
var boundedCaches = []string{"global.RowCache", "k2v.changeJournal", "local.RecentBlocks"}

type reference struct {
	address uintptr
	to      reflect.Type
}

func (h heapWalker) isNew(v reflect.Value) bool {
	at := reference{v.Pointer(), v.Type()}
	if v.IsNil() || h.seen[at] {
		return false
	}
	h.seen[at] = true
	return true
}

func (h heapWalker) walk(v reflect.Value, field string) {
	switch v.Kind() {
	case reflect.Interface:
		h.walk(v.Elem(), field)
	case reflect.Pointer:
		if h.isNew(v) {
			h.counts[quantity{v.Type().String(), memory}]++
			h.walk(v.Elem(), field)
		}
	case reflect.Struct:
		if pkg := v.Type().PkgPath(); strings.Contains(pkg, "/sim/") || strings.HasSuffix(pkg, "/memkv") {
			return
		}
		if name, _, _ := strings.Cut(v.Type().String(), "["); slices.Contains(boundedCaches, name) {
			return
		}
		for i := range v.NumField() {
			h.walk(v.Field(i), v.Type().String()+"."+v.Type().Field(i).Name)
		}
	case reflect.Map:
		if h.isNew(v) {
			h.counts[quantity{field, memory}] += int64(v.Len())
			for entry := v.MapRange(); entry.Next(); { //det:ok the counts are sums
				h.walk(entry.Value(), field)
			}
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		if v.Kind() == reflect.Slice {
			h.counts[quantity{field, memory}] += int64(v.Len())
		}
		for i := range v.Len() {
			h.walk(v.Index(i), field)
		}
	}
}
