package world

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/sim/disk"
	"granary/sim/fault"
)

const (
	// DataDir is the name under which a node reports its metadata disk.
	DataDir = "/metadata"
	// statusTimeMax is the time within which a node must return its status, whatever the state of the disks.
	statusTimeMax = 5 * time.Second
)

// applyHangs makes the disks of m follow the active faults.
func (f *Faults) applyHangs(m *Machine) {
	m.Disk.Hung, m.Disk.Frozen = f.IsActive(fault.HungDisk, m.Name), f.IsActive(fault.FrozenDisk, m.Name)
	m.StoreHung = f.IsActive(fault.HungStore, m.Name)
}

// syncStore ends a commit of the machine's metadata store.
func (m *Machine) syncStore(env rt.Env) error {
	for m.StoreHung {
		env.Sometimes("a commit hung", true)
		if err := env.Sleep(env.Background(), disk.HangInterval); err != nil {
			return err
		}
	}
	return m.SyncError()
}

// createWatchedSpoolFile is the transfer.SpoolFileFactory of a machine with Options.WatchDisks.
func (m *Machine) createWatchedSpoolFile() (transfer.SpoolFile, error) {
	return m.diskArray.CreateSpoolFile(func(member local.MemberDisk) (transfer.SpoolFile, error) {
		if member.ID == m.DiskName() {
			return m.Disk.Spool()
		}
		return m.LastDisk().Spool()
	})
}

// DiskName returns the name under which a node with Options.WatchDisks reports Machine.Disk.
func (m *Machine) DiskName() string { return m.diskID(0) }

// startPublishingDiskState starts a task of m's node that tells the others about its disks, as the daemon does.
func (w *World) startPublishingDiskState(m *Machine) {
	env, cluster := m.Env, m.Node.Cluster()
	env.Go("publish disk state", func() {
		for env.Sleep(env.Background(), diskStateInterval) == nil {
			cluster.Disks().SetDiskState(env.Self(), w.processInfoOf(m)(env.Background()).DiskState())
		}
	})
}

// CheckHangReported returns an error unless every node promptly returns a status that names the given disk of m as the
// only one that hangs, and is not healthy. If name is empty, no status may report a hang. It runs the simulation.
func (w *World) CheckHangReported(m *Machine, name string) error {
	for _, at := range w.Machines {
		resp := httptest.NewRecorder()
		err := w.Do(statusTimeMax, func(ctx context.Context) error {
			return w.serveAdminInTask(ctx, at, resp, httptest.NewRequest("GET", "/v1/status", nil))
		})
		var s statusapi.Status
		if err == nil {
			err = json.Unmarshal(resp.Body.Bytes(), &s)
		}
		if err != nil || resp.Code != 200 {
			return fmt.Errorf("status of %s: %d %s: %v", at.Name, resp.Code, resp.Body, err)
		}

		hangs := slices.DeleteFunc(s.Warnings, func(w health.Warning) bool { return w.Kind != warning.DiskHung })
		isNamed := len(hangs) == 1 && hangs[0].Node == m.ID.String() && strings.Contains(hangs[0].Text, name)
		if (name == "" && len(hangs) > 0) || (name != "" && (!isNamed || s.Health.State == diagnosis.Healthy)) {
			return fmt.Errorf("%s is %s and reports the hangs %q, want %q of %s", at.Name, s.Health.State, hangs, name,
				m.Name)
		}
	}
	return nil
}
