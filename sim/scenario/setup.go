// Package scenario runs the small scenarios of package enumerate on a simulated granary cluster, and defines the
// searches of "make explore". A scenario concerns one key, and reads like this:
//
//	replicas=2 subject=object state=missing
//	wipe a
//	put a
//	create b
//	crash b at reply 1 of table.paxos b>a
//
// The first line is the [Setup]. The replicas of the key are called a, b, c and d. The next letter names the spare, a
// storage node that holds no partition. An action on several nodes lists them without spaces, as in "wipe ab".
//
// These actions send a request through a node. The next step begins when it has ended, or after half a second:
//
//	put, delete      plain writes; of an item, with the last token
//	create           a conditional write that requires the key to be absent
//	replace, remove  a conditional write or deletion that requires the last ETag or token;
//	                 of a version, remove deletes the newest by its ID, and there is no replace
//	follow           of an object, a replace that requires the ETag of the latest write, even if it has not ended
//	get              a read; of a version, a listing
//	inspect          the other kind of read: a listing of objects, or a read of the version that was last written
//
// These are the faults and repairs, besides enumerate.Hold, Drop and Release:
//
//	restart NODES    kill the processes, and start them again at once
//	crash NODES      cut the power until the faults are healed
//	isolate NODES    cut the nodes off from the others until the faults are healed
//	stall NODES      delay each commit of the stores beyond the timeout of a write, until the faults are healed
//	lag NODES        set the wall clocks back by 30s, which granary tolerates, until the final requests
//	wipe NODES       lose the stores, and rejoin with empty ones
//	image NODES      take images of the stores; the setup takes the first, before it deletes the key.
//	                 A node that is still rejoining after a wipe keeps its previous image
//	restore NODES    restart from the latest images
//	reload NODES     the same, but as from snapshots, so that the nodes know it
//	roll back        restore all replicas from their latest images, as from snapshots
//	drain NODE       apply a layout in which the spare takes the node's place
//	shrink NODE      the same, but the node remains a storage node
//	grow NODE        apply a layout in which the node takes its place back
//	wait DURATION    let time pass; timestamps are closed after about 10s
//	wait purge       wait until garbage collection has purged all tombstones
//	heal             start all nodes, reconnect them, and release the held messages
//
// The search [Stress] adds further keys and a seed to the setup, and these steps, which take no time:
//
//	load REQUESTS over DURATION   start a race of a few requests, such as create,get, on each key within that time
//	lose N% of KIND of METHODS FROM>TO
//	                              lose requests, replies or all messages of the RPCs whose methods have these
//	                              prefixes, as in "lose 30% of replies of table.paxos,k2v. ab>c"
//	... after DURATION            notice each loss only after up to that time
//	delay N% of KIND of METHODS FROM>TO by DURATION
//	                              delay them by up to that time
//	... per SCOPE and DURATION    decide once in that time for each link, caller or callee, and not for each message
//	refuse events                 let the webhook fail until the faults are healed
//	calm                          end these losses and delays, as heal does too
//
// The subject "model" has no such key and none of the requests above. Its history is checked against the reference
// model, and its only request is:
//
//	send STEP...     run steps of sim/model/generator, given in JSON, and wait for their end
//
// The step "clear" deletes all keys. A restore is skipped if the cluster might not detect it, because granary then
// promises nothing. The checks that follow the last step are listed in sim/DESIGN.md.
//
// This package is not public API, and may change at any time.
package scenario

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"granary/sim/check"
)

// Subject is the kind of key on which a scenario operates.
type Subject string

// The subjects.
const (
	Object Subject = "object"
	// Versioned is the current state of a key in a versioned bucket, and Version the versions of such a key.
	Versioned Subject = "versioned"
	Version   Subject = "version"
	// Locked is like Version, but each new version is retained by object lock for three seconds.
	Locked Subject = "locked"
	Item   Subject = "item" // a K2V item
	// Model stands for all that generated steps use. It is always missing at first.
	Model Subject = "model"
)

// State is the state of the key before the first step.
type State string

// The initial states.
const (
	Missing State = "missing" // never written
	Live    State = "live"    // created by a conditional write
	// Purged is a key that was created and deleted by conditional writes, so long ago that no replica has a tombstone.
	// Purging is the moment at which the first replica has none. A versioned key keeps its delete marker.
	Purged  State = "purged"
	Purging State = "purging"
	// Expired is a live key whose retention has just ended.
	Expired State = "expired"
)

var subjects = []Subject{Object, Versioned, Version, Locked, Item}

// states returns the initial states that the subject can have.
func (s Subject) states() []State {
	switch s {
	case Versioned:
		return []State{Missing, Live, Purged}
	case Locked:
		return []State{Live, Expired}
	case Model:
		return []State{Missing}
	}
	return []State{Missing, Live, Purging, Purged}
}

// The range of Setup.Replicas.
const (
	ReplicasMin = 2
	ReplicasMax = 4
)

// Setup describes the cluster of a scenario and its initial state.
type Setup struct {
	Replicas int
	Subject  Subject
	State    State
	// ReadAfterWrite selects that consistency level instead of the default.
	ReadAfterWrite bool
	// PreviousLevel leaves the cluster at the feature level of the previous release. The bucket is monotonic there too.
	PreviousLevel bool
	// MoreKeys is the number of further keys in the same state, on which only loads operate.
	MoreKeys int
	// Seed determines the schedule, the loads and the noise.
	Seed uint64
}

// level returns the chosen consistency level, which is empty for the default.
func (s Setup) level() check.ConsistencyLevel {
	if s.ReadAfterWrite {
		return check.ReadAfterWrite
	}
	return ""
}

// moreKeysMax limits Setup.MoreKeys.
const moreKeysMax = 100

// String returns the first line of a scenario.
func (s Setup) String() string {
	text := fmt.Sprintf("replicas=%d subject=%s state=%s", s.Replicas, s.Subject, s.State)
	if s.ReadAfterWrite {
		text += " read-after-write"
	}
	if s.PreviousLevel {
		text += " previous-level"
	}
	if s.MoreKeys > 0 {
		text += fmt.Sprint(" more-keys=", s.MoreKeys)
	}
	if s.Seed > 0 {
		text += fmt.Sprint(" seed=", s.Seed)
	}
	return text
}

func parseSetup(text string) (s Setup, err error) {
	for word := range strings.FieldsSeq(text) {
		switch name, value, _ := strings.Cut(word, "="); {
		case name == "replicas":
			s.Replicas, _ = strconv.Atoi(value) // a malformed number is out of range
		case name == "subject":
			s.Subject = Subject(value)
		case name == "state":
			s.State = State(value)
		case name == "more-keys":
			n, malformed := strconv.Atoi(value)
			if s.MoreKeys = n; malformed != nil || n < 0 || n > moreKeysMax {
				err = errors.Join(err, fmt.Errorf("more-keys must be 0 to %d", moreKeysMax))
			}
		case name == "seed":
			seed, malformed := strconv.ParseUint(value, 10, 64)
			s.Seed, err = seed, errors.Join(err, malformed)
		case word == "read-after-write":
			s.ReadAfterWrite = true
		case word == "previous-level":
			s.PreviousLevel = true
		default:
			err = errors.Join(err, fmt.Errorf("unknown setting %q", word))
		}
	}
	if s.Replicas < ReplicasMin || s.Replicas > ReplicasMax {
		err = errors.Join(err, fmt.Errorf("replicas must be %d to %d", ReplicasMin, ReplicasMax))
	}
	if !slices.Contains(subjects, s.Subject) && s.Subject != Model {
		err = errors.Join(err, fmt.Errorf("subject must be %s or one of %v", Model, subjects))
	}
	if states := s.Subject.states(); !slices.Contains(states, s.State) {
		err = errors.Join(err, fmt.Errorf("state must be one of %v", states))
	}
	return s, err
}

// nodeNames has the names of the replicas and the spare of the largest cluster, one letter each.
const nodeNames = "abcde"

func (s Setup) replicaNames() string { return nodeNames[:s.Replicas] }
func (s Setup) allNames() string     { return nodeNames[:s.Replicas+1] }
func (s Setup) lastReplica() string  { return nodeNames[s.Replicas-1 : s.Replicas] }
func (s Setup) spareName() string    { return nodeNames[s.Replicas : s.Replicas+1] }

// lossesMax returns the number of stores that can be lost without losing an acknowledged write.
func (s Setup) lossesMax() int { return s.Replicas / 2 }

// The requests.
const (
	put     = "put"
	del     = "delete"
	create  = "create"
	replace = "replace"
	remove  = "remove"
	get     = "get"
	inspect = "inspect"
	follow  = "follow"
)

// listsVersions reports whether the requests concern single versions of the key, and not its current state.
func (s Setup) listsVersions() bool { return s.Subject == Version || s.Subject == Locked }

// allRequests returns the requests that the subject supports.
func (s Setup) allRequests() []string {
	switch {
	case s.Subject == Model:
		return nil
	case s.Subject == Item:
		return s.requests()
	case s.listsVersions():
		return append(s.requests(), inspect)
	}
	return append(s.requests(), inspect, follow)
}

// requests returns the writes that the subject supports, and its usual read.
func (s Setup) requests() []string {
	if s.listsVersions() {
		return []string{put, del, create, remove, get}
	}
	return []string{put, del, create, replace, remove, get}
}

// conditionalWrite returns a conditional write that succeeds in the initial state, unless a lock forbids it.
func (s Setup) conditionalWrite() string {
	switch {
	case s.State != Live && s.State != Expired:
		return create
	case s.listsVersions():
		return remove
	}
	return replace
}
