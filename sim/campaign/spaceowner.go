package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/rebalance"
	"granary/core/service/warning"
	"granary/core/store/table/replica"
	"granary/sim/check"
	"granary/sim/wire"
	"granary/sim/world"
)

// The remedies for a full node, as plans name the owner's preferences.
const (
	remedyDelete  = "delete data"
	remedyAddDisk = "add a disk"
	remedyMove    = "move its data directory"
	remedyAddNode = "add a node"
	remedyReplace = "replace it with a larger node"
	remedyRaise   = "raise its capacity"
)

const (
	// The owner looks at the status every statusInterval, and gives each remedy remedyPatience to work. That covers
	// garbage collection, the wait for a straggler, and the longest pause of resync.
	statusInterval = 20 * time.Second
	remedyPatience = 4 * time.Minute
	// adviceRoundsMax is the number of times that the owner follows the advice. It suffices to delete everything.
	adviceRoundsMax = 12
)

// actionsOfRemedy has the kinds of action with which a warning offers each remedy.
var actionsOfRemedy = map[string][]string{
	remedyDelete:  {warning.DeleteData, warning.DeleteSmallData},
	remedyAddDisk: {warning.AddDisk},
	remedyMove:    {warning.MoveMetadata, warning.MoveAllData},
	remedyAddNode: {warning.AddNode},
	remedyReplace: {warning.ReplaceNode},
	remedyRaise:   {warning.RaiseCapacity},
}

func offers(w health.Warning, kind string) bool {
	_, found := w.FindAction(kind)
	return found
}

func shuffledRemedies(r *rand.Rand) []string {
	list := []string{remedyDelete, remedyAddDisk, remedyMove, remedyAddNode, remedyReplace, remedyRaise}
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// runCommand calls the admin API of any node, and reports whether the command has succeeded. A refusal is only logged,
// since the status must then lead the owner on.
func runCommand[In, Out any](sr *spaceRun, op route.Operation[In, Out], in In) (out Out, ok bool) {
	err := sr.w.Do(phaseTimeout, func(ctx context.Context) error {
		err := op.Call(ctx, sr.w.AdminClient(sr.w.Machines[sr.anyRunning()]), in, &out)
		if ok = err == nil; !ok {
			sr.w.Env.Info("a command of the owner failed", "request", fmt.Sprintf("%T", in), "err", err)
		}
		return sr.w.Env.Sleep(ctx, time.Second)
	})
	return out, ok && err == nil
}

func (sr *spaceRun) stageCapacity(m *world.Machine, capacity int64) {
	runCommand(sr, admin.StageRole, layoutapi.AssignRoleRequest{Node: m.ID.String(), Capacity: uint64(capacity)})
}

func (sr *spaceRun) stageRemoval(m *world.Machine) {
	runCommand(sr, admin.StageRoleRemoval, layoutapi.RetireRequest{Node: m.ID.String()})
}

func (sr *spaceRun) applyLayout() bool {
	_, ok := runCommand(sr, admin.ApplyLayout, layoutapi.ApplyRequest{Confirmation: layoutapi.Confirmation{Yes: true}})
	return ok
}

// followAdvice has the owner read the status and follow it, until the cluster is healthy and accepts uploads.
func (sr *spaceRun) followAdvice() error {
	patience := pick(sr.random, []time.Duration{statusInterval, remedyPatience})
	for round := 0; ; round++ {
		status, recovered, err := sr.awaitRecovery(patience)
		if recovered || err != nil {
			return err
		}
		sr.w.Env.Info("the owner reads the status", "health", status.Health, "warnings", status.Warnings.String())
		report := func(problem string) error {
			text := fmt.Sprintf("%s: the status is %v, and warns:\n%v\n%s", problem, status.Health, status.Warnings,
				sr.w.DescribeMigration())
			sr.Violations = append(sr.Violations, check.Violation{Kind: check.StaysFull, Op: -1, By: -1, Text: text})
			return nil
		}

		hasSettled := patience == remedyPatience
		if problem := sr.findWaitForSpace(); problem != "" && hasSettled {
			return report(problem)
		}
		if round == adviceRoundsMax {
			return report("the advice does not lead out")
		}
		mustRead := hasSettled && !slices.ContainsFunc(sr.w.Machines, (*world.Machine).Down) && !sr.lacksTwoReplicas()
		if err := sr.readBack(8, mustRead); err != nil {
			return err
		}

		found, err := sr.followWarnings(status, round)
		if err != nil {
			return report(err.Error())
		}
		if !found && hasSettled {
			return report("no remedy is offered")
		}
		patience = remedyPatience
	}
}

// awaitRecovery watches the status for some time. The cluster has recovered if it is healthy, has no warning that the
// owner would act on, and accepts uploads of both sizes.
func (sr *spaceRun) awaitRecovery(patience time.Duration) (status statusapi.Status, recovered bool, err error) {
	for end := sr.w.Sched.Now() + patience; sr.w.Sched.Now() < end; {
		if err := sr.w.Sched.Run(statusInterval); err != nil {
			return status, false, err
		}
		var ok bool
		if status, ok = runCommand(sr, admin.GetStatus, statusapi.StatusQuery{Brief: true}); !ok {
			return status, false, errors.New("the status is unavailable")
		}
		isFull := func(w health.Warning) bool { return w.Kind == "node-nearly-full" }
		if status.Health.State != diagnosis.Healthy || status.Cluster.Migration != nil ||
			slices.ContainsFunc(status.Warnings, isFull) {
			continue
		}

		for _, size := range []int64{inlineObjectSize, largeObjectSize} {
			if ok, err := sr.upload(pick(sr.random, spaceBuckets[1:]), size); !ok {
				return status, false, cmp.Or(err, errors.New("a healthy cluster has refused an upload"))
			}
		}
		for _, m := range sr.w.Machines { // the final checks also cover a node that has left the layout
			if m != sr.dead {
				sr.w.BootIfDown(m)
			}
		}
		return status, true, sr.w.Sched.Run(reconnectTime)
	}
	return status, false, nil
}

// lacksTwoReplicas reports whether a node has been rebuilt while a new node has no room for the rows of its partitions.
// The rebuilt node needs the new one as a source, so neither of them counts toward a quorum until that gets room.
// The first machine must be running.
func (sr *spaceRun) lacksTwoReplicas() bool {
	isRebuild := func(step SpaceStep) bool { return step.Kind == "rebuild" }
	if !slices.ContainsFunc(sr.plan.Config.SmallDisks.Steps, isRebuild) {
		return false
	}
	c := sr.w.Machines[0].Node.Cluster().Status()
	unsynced := slices.DeleteFunc(slices.Clone(c.Nodes), func(n membership.NodeStatus) bool {
		return n.Partitions == 0 || n.Synced >= c.Layout.Number
	})
	lacksRoom := func(n membership.NodeStatus) bool { return n.Disks&membership.NoRoomForRows != 0 }
	isStalled := len(unsynced) > 1 && slices.ContainsFunc(unsynced, lacksRoom)
	sr.w.Env.Sometimes("a rebuilt node waited for a node without room", isStalled)
	return isStalled
}

// findWaitForSpace describes a node that a lack of space needlessly keeps out of sync, or returns "". The owner might
// get around that with another remedy, so the outcome alone would not reveal it.
func (sr *spaceRun) findWaitForSpace() string {
	for _, m := range sr.w.Machines {
		if m.Down() {
			continue
		}
		waitsFor := m.Node.Jobs().Find(rebalance.JobName).State().Error
		if m.Disk.Capacity >= ampleDiskSize && strings.Contains(waitsFor, replica.ErrFull.Error()) {
			return m.Name + " has room, but waits for a node that has none"
		}
		if m.Node.Cluster().Disks().DiskStateOf(m.ID).Full() &&
			strings.HasSuffix(waitsFor, "blocks have not been copied yet") {
			return m.Name + " waits for blocks that do not fit"
		}
	}
	return ""
}

// followWarnings follows one remedy of each warning, and reports whether there was any. The owner may put off dealing
// with an offline node in the first rounds.
func (sr *spaceRun) followWarnings(status statusapi.Status, round int) (found bool, err error) {
	mayChangeLayout, hasDeleted := status.Cluster.Migration == nil, false

	// Without a quorum, the status says that the layout cannot be changed, and a new node would not be admitted.
	hasQuorum := !slices.ContainsFunc(status.Warnings, func(w health.Warning) bool { return w.Kind == "no-quorum" })
	offersRevert := func(w health.Warning) bool { return offers(w, warning.RevertLayout) }
	if mayChangeLayout && hasQuorum && slices.ContainsFunc(status.Warnings, offersRevert) {
		sr.discardRefusedChanges()
	}
	for _, w := range status.Warnings {
		switch w.Kind {
		case "node-offline", "node-still-needed":
			m := sr.findMachine(w.Subject)
			found = found || m.Down()
			if m.Down() && (round > 1 || sr.random.IntN(2) == 0) {
				err = sr.handleOfflineNode(m, mayChangeLayout && offers(w, warning.ReplaceNode))
			}
		case "node-nearly-full":
			a := sr.chooseAction(w)
			found = found || a.Kind != ""
			switch m := sr.findMachine(w.Node); {
			case slices.Contains(actionsOfRemedy[remedyDelete], a.Kind) && !hasDeleted:
				hasDeleted, err = true, sr.deleteSome(a.Kind == warning.DeleteSmallData)
				if a.Kind == warning.DeleteSmallData {
					runCommand(sr, admin.ExpediteGC, repairapi.ExpediteGCRequest{Yes: true})
				}
			case slices.Contains(actionsOfRemedy[remedyMove], a.Kind):
				sr.w.MoveDataDirectory(m, ampleDiskSize, a.Kind == warning.MoveAllData)
				err = sr.awaitNewDisk(m, a)
			case a.Kind == warning.AddDisk:
				sr.w.AddDisk(m, ampleDiskSize)
				err = sr.awaitNewDisk(m, a)
			case mayChangeLayout && hasQuorum:
				err = sr.stageAction(m, a)
			}
		}
		if err != nil {
			return found, err
		}
	}
	if mayChangeLayout && sr.applyLayout() {
		sr.extendedZones = nil
	}
	return found, nil
}

// discardRefusedChanges discards the staged layout changes if they cannot be applied. A machine that has joined thereby
// loses its role.
func (sr *spaceRun) discardRefusedChanges() {
	if p, ok := runCommand(sr, admin.PlanLayout, layoutapi.PlanQuery{}); ok && len(p.Refusals) > 0 {
		sr.w.Env.Sometimes("the owner discarded a refused layout", true)
		runCommand(sr, admin.StageRevert, layoutapi.RevertRequest{})
		sr.extendedZones = nil
	}
}

// awaitNewDisk waits for the restart of a machine that has got a disk, and raises its capacity if that is advised.
func (sr *spaceRun) awaitNewDisk(m *world.Machine, a warning.Action) error {
	if err := sr.w.Sched.Run(reconnectTime); err != nil || a.Kind == warning.MoveMetadata {
		return err
	}
	return sr.stageAction(m, warning.Action{Kind: warning.RaiseCapacity})
}

// chooseAction returns the action that the owner prefers among those of a warning, which is zero if there is none.
func (sr *spaceRun) chooseAction(w health.Warning) warning.Action {
	preferences := sr.plan.Config.SmallDisks.Preferences
	if len(preferences) == 0 {
		preferences = shuffledRemedies(sr.random)
	}
	for _, remedy := range preferences {
		for _, kind := range actionsOfRemedy[remedy] {
			if a, found := w.FindAction(kind); found {
				sr.w.Env.Sometimes("the owner chose to "+remedy, true)
				sr.w.Env.Info("the owner follows a remedy", "remedy", remedy)
				return a
			}
		}
	}
	return warning.Action{}
}

// stageAction stages the layout change of an action for m, if it has one.
func (sr *spaceRun) stageAction(m *world.Machine, a warning.Action) error {
	if a.Kind == warning.RaiseCapacity {
		room := m.Node.Tables().Store.KV().Stats().SizeBytes
		for _, d := range m.Disks() {
			room += d.Capacity - spaceReserve
		}
		sr.stageCapacity(m, room)
	}
	for _, zone := range a.Zones {
		if err := sr.extendZone(zone); err != nil {
			return err
		}
	}
	if a.Kind == warning.ReplaceNode {
		sr.stageRemoval(m)
	} else if a.Kind == warning.AddNode && a.Capacity > 0 {
		sr.stageCapacity(m, max(1, a.Capacity/1000)*1000) // as the printed command rounds it
	}
	return nil
}

// extendZone joins a new machine in a zone, unless one is already waiting for the next layout.
func (sr *spaceRun) extendZone(zone string) error {
	if slices.Contains(sr.extendedZones, zone) {
		return nil
	}
	sr.extendedZones = append(sr.extendedZones, zone)
	_, err := sr.w.JoinSpare(zone)
	return err
}

// handleOfflineNode starts a machine again, or replaces it if it is dead.
func (sr *spaceRun) handleOfflineNode(m *world.Machine, mayReplace bool) error {
	switch {
	case m != sr.dead:
		sr.w.BootIfDown(m)
		return sr.w.Sched.Run(reconnectTime)
	case mayReplace:
		// These are the steps that the new machine takes with such a token.
		sr.w.Env.Sometimes("the owner replaced a dead node", true)
		err := sr.extendZone(m.Zone)
		sr.stageRemoval(m)
		return err
	}
	return nil
}

// deleteSome deletes half of the objects. A deletion may fail only while a node is down.
func (sr *spaceRun) deleteSome(smallFirst bool) error {
	list := slices.Clone(sr.objects)
	sr.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	if smallFirst {
		slices.SortStableFunc(list, func(a, b *spaceObject) int { return cmp.Compare(a.size, b.size) })
	}

	for _, o := range list[:(len(list)+1)/2] {
		o.ETag = ""
		resp, body, err := sr.send(o, wire.Request{Method: "DELETE", Target: o.target()})
		switch {
		case err != nil:
			return err
		case resp.Status == http.StatusNoContent:
			sr.objects = slices.DeleteFunc(sr.objects, func(other *spaceObject) bool { return other == o })
		case slices.ContainsFunc(sr.w.Machines, (*world.Machine).Down):
			return nil
		default:
			return fmt.Errorf("a deletion has failed: DELETE %s: status %d, body %q", o.target(), resp.Status, body)
		}
	}
	return nil
}
