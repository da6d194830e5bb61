package cli

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/rebalance"
	"granary/core/service/warning"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/sim/disk"
	"granary/sim/testtier"
	"granary/sim/wire"
	"granary/sim/world"
)

// The faults of TestAdviceInPairsOfFaults, in an order in which any two of them can be caused.
const (
	runningMigration = "migration"
	removedNode      = "removed"
	fullDisk         = "full"
	deadDisk         = "disk"
	deadNode         = "dead"
	sleepingNode     = "off"
)

const (
	ownerDiskSize   = 50_000_000
	ownerReserve    = 600_000
	ownerObjectSize = 60_000 // too large to be stored inline
)

// TestAdviceInPairsOfFaults causes each pair of faults in a simulated cluster of three nodes, and has its owner follow
// the status with the real commands. The status must fit on a screen, its commands must be accepted and keep their
// promises, and the cluster must end up healthy with all its data.
func TestAdviceInPairsOfFaults(t *testing.T) {
	testtier.SkipSlow(t)
	faults := []string{runningMigration, removedNode, fullDisk, deadDisk, deadNode, sleepingNode}
	for i, first := range faults {
		for _, second := range faults[i:] {
			if second == first && (first == runningMigration || first == removedNode) {
				continue // the cluster refuses the second one
			}
			for _, choice := range []string{"replace", "shrink"} {
				losesNode := slices.ContainsFunc([]string{first, second},
					func(fault string) bool { return fault == deadNode || fault == removedNode })
				if choice == "shrink" && !losesNode {
					continue
				}
				t.Run(first+"-"+second+"-"+choice, func(t *testing.T) {
					t.Parallel()
					o := newOwner(t, choice == "shrink")
					o.causeFaults(first, second)
					o.checkStatus()
					o.recoverCluster()
					o.checkData()
				})
			}
		}
	}
}

// owner runs commands against the nodes of a simulated cluster. The first machine never fails.
type owner struct {
	*world.World
	t   *testing.T
	dir string // has a data directory with an admin socket for each machine
	// shrinks is set if the owner buys no machines. That owner also starts with the last warning, so that the advice
	// for either fault is followed while the other one lasts.
	shrinks bool

	key     identity.Key
	objects []string // the targets of the acknowledged uploads
	dead    []*world.Machine
	// replacements counts the machines of dead for which a new one has joined since their loss was accepted.
	replacements int

	mu          sync.Mutex // held while a request runs the simulation
	lastRequest string
	giveUp      context.CancelFunc // ends the running command
}

func newOwner(t *testing.T, shrinks bool) *owner {
	topology := netsim.UniformTopology("three", 3, 2, netsim.Path{Delay: 5 * time.Millisecond}, netsim.Path{})
	options := world.DefaultOptions(1, topology)
	options.Capacity, options.Partitions = ownerDiskSize, 16
	options.BlockSize, options.WatchDisks = 64<<10, true
	options.Spares, options.DiskSizes = []string{"a2", "b2", "c2"}, map[string]world.DiskSize{}
	for _, n := range topology.Nodes {
		options.DiskSizes[n.Name] = world.DiskSize{Blocks: ownerDiskSize + ownerReserve, Reserve: ownerReserve}
	}
	w, err := world.New(options)
	o := &owner{World: w, t: t, dir: t.TempDir(), shrinks: shrinks}
	o.must(err)
	t.Cleanup(w.Close)
	o.must(w.FormCluster())
	for _, m := range w.Machines {
		o.listen(m)
	}
	o.key, err = w.MakeBucket("photos")
	o.must(err)
	return o
}

func (o *owner) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// listen serves the admin socket of a machine. Time passes only while a command polls, so that each command begins in
// the state in which it was advised.
func (o *owner) listen(m *world.Machine) {
	dir := filepath.Join(o.dir, m.Name)
	o.must(os.Mkdir(dir, 0o700))
	listener, err := net.Listen("unix", filepath.Join(dir, adminsock.Name))
	o.must(err)
	serve := func(w http.ResponseWriter, r *http.Request) {
		o.mu.Lock()
		defer o.mu.Unlock()
		var err error
		request := r.Method + " " + r.URL.String()
		if request == o.lastRequest {
			err = o.Sched.Run(time.Minute)
		}
		o.lastRequest = request
		if err := errors.Join(err, o.ServeAdmin(m, w, r)); err != nil || o.Sched.Now() > time.Hour {
			o.t.Errorf("%s after %v: %v", request, o.Sched.Now(), err)
			o.giveUp()
		}
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(serve)}}
	server.Start()
	o.t.Cleanup(server.Close)
}

// try runs a command on a machine, and reports whether it has succeeded.
func (o *owner) try(at *world.Machine, command string) (output string, ok bool) {
	ctx, cancel := context.WithCancel(o.t.Context())
	defer cancel()
	o.mu.Lock()
	o.lastRequest, o.giveUp = "", cancel
	o.mu.Unlock()

	var out strings.Builder
	args := append(strings.Fields(command)[1:], "--data", filepath.Join(o.dir, at.Name))
	code := Main(ctx, Invocation{Args: args, Out: &out, Err: &out})
	o.mu.Lock()
	defer o.mu.Unlock()
	if !strings.HasSuffix(command, "--json") {
		o.t.Logf("%v %s$ %s\n%s", o.Sched.Now().Round(time.Second), at.Name, command, &out)
	}
	return out.String(), code == 0
}

func (o *owner) run(at *world.Machine, command string) string {
	o.t.Helper()
	output, ok := o.try(at, command)
	if !ok {
		o.t.Fatalf("%s was refused", command)
	}
	return output
}

func (o *owner) readStatus() (s statusapi.Status) {
	o.must(json.Unmarshal([]byte(o.run(o.Machines[0], "granary status --json")), &s))
	return s
}

// upload reports whether the cluster has accepted a new object.
func (o *owner) upload() bool {
	target := "/photos/" + strconv.Itoa(len(o.objects))
	status, err := o.SendS3(0, o.key, world.RandomUpload(target, ownerObjectSize))
	if err != nil || status != http.StatusOK {
		return false
	}
	o.objects = append(o.objects, target)
	return true
}

func (o *owner) joinSpare(zone string) *world.Machine {
	m, err := o.JoinSpare(zone)
	o.must(err)
	o.listen(m)
	o.must(o.Sched.Run(20 * time.Second))
	return m
}

// causeFaults fills the cluster, and gives each fault a machine of its own.
func (o *owner) causeFaults(faults ...string) {
	for i, fault := range faults {
		if fault == deadDisk {
			o.AddDisk(o.Machines[i+1], ownerDiskSize)
		}
	}
	o.must(o.Sched.Run(20 * time.Second))
	for range 8 {
		if !o.upload() {
			o.t.Fatal("the healthy cluster has refused an upload")
		}
	}
	o.must(o.Sched.Run(10 * time.Second))

	for i, fault := range faults {
		o.causeFault(fault, o.Machines[i+1])
		o.must(o.Sched.Run(30 * time.Second))
		o.upload() // if this succeeds, the object lacks a replica
	}
}

func (o *owner) causeFault(fault string, m *world.Machine) {
	switch fault {
	case runningMigration:
		// The pause stands for a large amount of data.
		spare := o.joinSpare("a")
		copying := spare.Node.Jobs().Find(rebalance.JobName)
		copying.Pause()
		spare.Env.Go("resume", func() {
			if spare.Env.Sleep(spare.Env.Background(), 3*time.Minute) == nil {
				copying.Resume()
			}
		})
		o.run(o.Machines[0], "granary layout assign a1 --capacity 25M")
		o.run(o.Machines[0], "granary layout apply --yes")
	case removedNode:
		o.destroy(m)
		o.run(o.Machines[0], "granary node remove --now "+m.Name)
	case fullDisk:
		m.Disk.Capacity = m.Disk.UsedBytes() + ownerReserve
		m.DiskSizeForTest().Blocks = m.Disk.Capacity
	case deadDisk:
		m.DisconnectLastDisk()
	case deadNode:
		o.destroy(m)
	case sleepingNode:
		o.Crash(m)
	}
}

func (o *owner) destroy(m *world.Machine) {
	o.Destroy(m)
	o.dead = append(o.dead, m)
}

var (
	quotedCommand = regexp.MustCompile("`(granary [^`]+)`")
	// commandOnNode matches the advised commands that name a node and ask before they change anything.
	commandOnNode   = regexp.MustCompile(`^granary node (invite --replace|remove|accept-loss) [a-z2-7]{8}`)
	connectionError = regexp.MustCompile(`\bdial\b|deadline exceeded|no answer`)
)

// checkStatus checks the status of each running node, and that its commands get as far as their questions.
func (o *owner) checkStatus() {
	for _, m := range o.Machines {
		if m.Down() {
			continue
		}
		text := o.run(m, "granary status")
		if lines := countScreenLines(text); lines > 25 || connectionError.MatchString(text) {
			o.t.Errorf("the status of %s has %d lines, or a connection error", m.Name, lines)
		}
	}

	details := o.run(o.Machines[0], "granary status --details")
	if strings.Contains(details, ") is offline") && !connectionError.MatchString(details) {
		o.t.Error("the details have no connection error")
	}
	for _, match := range quotedCommand.FindAllStringSubmatch(details, -1) {
		if command := match[1]; commandOnNode.MatchString(command) {
			output, _ := o.try(o.Machines[0], commandOnNode.FindString(command))
			if !strings.Contains(output, "confirm with --yes") || strings.Contains(command, "--yes") {
				o.t.Errorf("%s does not ask its question", command)
			}
		}
	}
}

// countScreenLines returns the height of a text that is wrapped at 120 columns, and indented by at least four.
func countScreenLines(text string) (lines int) {
	for line := range strings.Lines(text) {
		lines += 1 + max(0, len(line)-6)/116
	}
	return lines
}

// recoverCluster follows one piece of advice at a time. A machine that is off returns only when there is nothing else
// to do.
func (o *owner) recoverCluster() {
	for range 15 {
		s := o.readStatus()
		list := slices.DeleteFunc(s.Warnings, func(w health.Warning) bool {
			isChoice := w.Kind == warning.BackupMissing || w.Kind == warning.SingleReplica
			return w.PartOf != "" || w.Severity == warning.Note || isChoice
		})
		if len(list) == 0 && s.Health.State == diagnosis.Healthy && s.Cluster.Migration == nil {
			return
		}

		if o.shrinks {
			slices.Reverse(list)
		}
		if !slices.ContainsFunc(list, o.followWarning) {
			for _, m := range o.Machines {
				if !slices.Contains(o.dead, m) {
					o.BootIfDown(m)
				}
			}
		}
		o.must(o.Sched.Run(40 * time.Second))
	}
	o.t.Fatalf("the advice does not lead out:\n%s", o.run(o.Machines[0], "granary status --details"))
}

func (o *owner) findMachine(id string) *world.Machine {
	return o.Machines[slices.IndexFunc(o.Machines, func(m *world.Machine) bool { return m.ID.String() == id })]
}

// findAdvice returns the command of a kind of action, which the remedy must also show, or "".
func (o *owner) findAdvice(w health.Warning, kind string) string {
	a, found := w.FindAction(kind)
	if found && a.Command != "" && kind != warning.ApplyLayout && !strings.Contains(w.Remedy, a.Quoted()) {
		o.t.Errorf("the remedy lacks %s: %s", a.Quoted(), w.Remedy)
	}
	return a.Command
}

func offers(w health.Warning, kind string) bool {
	_, found := w.FindAction(kind)
	return found
}

// followWarning follows the remedy of a warning, and reports whether that had anything to do.
func (o *owner) followWarning(w health.Warning) bool {
	switch w.Kind {
	case warning.NodeOffline:
		return o.giveUpNode(o.findMachine(w.Subject), w)
	case warning.NodeLost:
		for offers(w, warning.AddNode) && !o.shrinks && o.replacements < len(o.dead) {
			o.joinSpare(o.dead[o.replacements].Zone)
			o.replacements++
		}
		if !offers(w, warning.RemoveNode) { // the next status does, if the new machines suffice
			return false
		}
		o.run(o.Machines[0], o.findAdvice(w, warning.RemoveNode)+" --yes")
	case warning.LayoutStaged:
		o.run(o.Machines[0], "granary layout plan")
		o.run(o.Machines[0], o.findAdvice(w, warning.ApplyLayout))
	case warning.RecoveryUnconfirmed:
		o.run(o.Machines[0], o.findAdvice(w, warning.ConfirmRecovery))
	case warning.DiskFailed, warning.DiskFull, warning.NodeNearlyFull:
		o.changeDisk(o.findMachine(w.Node), w)
	default:
		return false
	}
	return true
}

// giveUpNode follows the advice for a node that is permanently lost, if its conditions hold.
func (o *owner) giveUpNode(m *world.Machine, w health.Warning) bool {
	if !slices.Contains(o.dead, m) {
		return false
	}
	at := o.Machines[0]
	switch {
	case offers(w, warning.AcceptLoss):
		mayReturn := func(a warning.Action) bool { return !slices.Contains(o.dead, o.findMachine(a.Node)) }
		if slices.ContainsFunc(w.Actions, mayReturn) {
			return false
		}
		for _, a := range w.Actions {
			o.run(at, a.Command+" --yes")
		}
	case o.shrinks:
		o.run(at, o.findAdvice(w, warning.RemoveNode)+" --yes")
		return true
	default:
		if output := o.run(at, o.findAdvice(w, warning.ReplaceNode)+" --yes"); strings.Contains(output, "FIRST") {
			o.t.Fatal("the replacement needs a step that the status has not named")
		}
		o.run(o.joinSpare(m.Zone), "granary join --yes --replace "+m.Name)
		return true
	}

	o.must(o.Sched.Run(20 * time.Second))
	if !o.upload() {
		o.t.Fatal("the loss has been accepted, but the cluster does not continue")
	}
	return true
}

// changeDisk does to a simulated machine what the remedy of a warning does to a real one. TestChores and
// TestDiskIsAddedDuringOutage run those commands, which begin with the same check of the restart.
func (o *owner) changeDisk(m *world.Machine, w health.Warning) {
	output, _ := o.try(m, "granary node ok-to-stop --dry-run")
	if _, condition, _ := strings.Cut(output, "Wait until"); strings.Contains(condition, m.Name) {
		o.t.Errorf("%s must wait for itself", m.Name)
	}

	switch {
	case offers(w, warning.ReplaceDisk):
		image := disk.NewImage()
		image.Capacity = ownerDiskSize
		m.ReplaceLastDiskForTest(image)
		o.Restart(m, m.Env)
	case offers(w, warning.AddDisk):
		o.AddDisk(m, ownerDiskSize)
	case offers(w, warning.MoveMetadata), offers(w, warning.MoveAllData):
		o.MoveDataDirectory(m, ownerDiskSize, offers(w, warning.MoveAllData))
	default:
		o.t.Fatalf("no disk is advised: %s", w.Remedy)
	}
}

// checkData checks that the cluster accepts uploads, and has every object intact on all replicas.
func (o *owner) checkData() {
	verdict := o.run(o.Machines[0], "granary verify --full --wait")
	if !o.shrinks && !strings.Contains(verdict, "every verified object has 3 replicas") {
		o.t.Error("the cluster has not got its replicas back")
	}
	if !o.upload() {
		o.t.Fatal("the recovered cluster has refused an upload")
	}
	o.must(o.Do(time.Minute, func(context.Context) error {
		for _, target := range o.objects {
			want, _ := io.ReadAll(world.RandomUpload(target, ownerObjectSize).Body)
			_, got, err := o.S3Client(o.key, time.Minute).Fetch(0, wire.Request{Method: "GET", Target: target})
			if err != nil || string(got) != string(want) {
				o.t.Errorf("%s has %d bytes that differ from its upload: %v", target, len(got), err)
			}
		}
		return nil
	}))
}
