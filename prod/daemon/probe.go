package daemon

import (
	"granary/core/api/admin"
	"granary/prod/diskfs"
)

// diskProbes detects lost disks, even on a node that serves no requests.
type diskProbes struct {
	dataDir *diskfs.Probe
	blocks  map[string]*diskfs.Probe // by disk ID
}

func (d *Daemon) newDiskProbes() diskProbes {
	p := diskProbes{dataDir: diskfs.NewProbe(d.dir.filePath(keyName)), blocks: map[string]*diskfs.Probe{}}
	for _, disk := range d.disk.open {
		p.blocks[disk.ID().String()] = disk.Probe()
	}
	return p
}

// probeDisks takes lost block disks offline. It returns the lost directories that the node cannot do without:
// its data directory, and its last block disk.
func (d *Daemon) probeDisks() (lost []admin.Disk) {
	if err := d.probes.dataDir.Check(); err != nil {
		lost = append(lost, admin.Disk{Path: d.dir.path, Error: err.Error()})
	}
	for _, disk := range d.disk.MemberDisks() {
		if disk.Failed != nil {
			continue
		}
		if err := d.probes.blocks[disk.ID].Check(); err != nil && !d.disk.TakeOffline(disk.ID, err) {
			lost = append(lost, admin.Disk{Path: disk.Name, Error: err.Error()})
		}
	}
	return lost
}
