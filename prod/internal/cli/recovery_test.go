package cli

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/internal/system/sched"
)

// The recovery guides run on a store that replicates three buckets to the node "remote": photos is versioned and has a
// lifecycle rule, anna is a place with a trash, and notes is unversioned and has K2V items. This file builds that
// store, and checks that it works as before once a guide has been followed.

// replicatedBuckets are the buckets for which the guides' bucket photos stands.
var replicatedBuckets = []string{"photos", "anna", "notes"}

const replicateCommand = "granary bucket replicate photos https://s3.example.org --bucket photos-copy --key KEY"

// withReplica returns a function that starts the replica, calls start for the source, and replicates some data.
func withReplica(start func(*sandbox)) func(*sandbox) {
	return func(s *sandbox) {
		s.startSingleNode("remote")
		s.runLines(withBuckets("photos-copy anna-copy notes-copy") + `granary bucket versioning photos-copy --enable
			granary bucket versioning anna-copy --enable`)
		defineRemoteStore(s, "me")
		s.define("--bucket photos-copy",
			"--bucket photos-copy --deletions --k2v-endpoint "+s.clientSettings("me")["K2V_ENDPOINT"])
		s.define("granary k2v", `eval "$(granary env --key me)"; granary k2v`)

		s.at = ""
		start(s)
		s.runLines(withBuckets("photos notes") + `granary bucket versioning photos --enable
			granary bucket lifecycle photos --prefix tmp/ --expire 30d --yes
			granary user create anna
			granary place create user/anna
			granary bucket allow anna --key me --read --write`)
		s.buckets = replicatedBuckets
		s.runForBuckets(s.fill(replicateCommand))
		changeData(s)
		changeAndReplicate(s)
	}
}

func startOak(s *sandbox) { s.startSingleNode("oak") }

// keyOn returns the client settings of the key "me" on a node.
func keyOn(s *sandbox, node string) map[string]string {
	current := s.at
	defer func() { s.at = current }()
	s.at = node
	return s.clientSettings("me")
}

// runK2V runs granary k2v with the key "me" of a node, and returns its output.
func runK2V(s *sandbox, node string, args ...string) string {
	s.t.Helper()
	var env []string
	for name, value := range keyOn(s, node) {
		env = append(env, name+"="+value)
	}
	var out strings.Builder
	args = append([]string{"k2v"}, args...)
	if code := Main(s.t.Context(), Invocation{Args: args, Out: &out, Err: &out, Env: env}); code != 0 {
		s.t.Fatalf("granary %q on %s: exit %d:\n%s", args, node, code, &out)
	}
	return out.String()
}

// clientOn returns a client with the key "me" for a bucket of a node.
func clientOn(s *sandbox, node, bucket string) *s3client.Bucket {
	vars := keyOn(s, node)
	return &s3client.Bucket{
		Env:      sched.New(rt.NodeID{}, sched.Options{}),
		HTTP:     http.DefaultClient,
		Name:     bucket,
		Endpoint: vars["AWS_ENDPOINT_URL"],
		Region:   "us-east-1",
		Key:      vars["AWS_ACCESS_KEY_ID"],
		Secret:   vars["AWS_SECRET_ACCESS_KEY"],
	}
}

func putText(s *sandbox, b *s3client.Bucket, key, text string, h http.Header) {
	s.t.Helper()
	if _, err := b.Put(s.t.Context(), key, h, strings.NewReader(text), int64(len(text))); err != nil {
		s.t.Fatalf("put %s/%s: %v", b.Name, key, err)
	}
}

// changeData makes the next round of changes: it adds, overwrites and deletes objects in every bucket, and adds and
// deletes K2V items. The objects and items named kept-ROUND are never deleted.
func changeData(s *sandbox) {
	s.t.Helper()
	if s.rounds > 0 {
		awaitNextSecond() // an import cannot order two writes of the same second
	}
	s.rounds++
	kept, doomed := fmt.Sprint("kept-", s.rounds), fmt.Sprint("doomed-", s.rounds)
	previous := fmt.Sprint("doomed-", s.rounds-1)
	for _, name := range replicatedBuckets {
		b := clientOn(s, s.at, name)
		for _, key := range []string{kept, doomed, "edited"} {
			putText(s, b, key, fmt.Sprint(key, " in round ", s.rounds), http.Header{})
		}
		if s.rounds == 1 {
			continue
		}
		if err := b.Delete(s.t.Context(), previous, ""); err != nil {
			s.t.Fatal(err)
		}
	}

	runK2V(s, s.at, "insert", "notes", "p", kept, "x")
	runK2V(s, s.at, "insert", "notes", "p", doomed, "x")
	if s.rounds > 1 {
		runK2V(s, s.at, "delete", "notes", "p", previous)
	}
}

// changeAndReplicate makes a round of changes, and waits until the replica has them.
func changeAndReplicate(s *sandbox) {
	s.t.Helper()
	changeData(s)
	awaitReplica(s, "")
}

// describeVersions returns a line for each version and delete marker of a bucket, or for each current object.
func describeVersions(s *sandbox, b *s3client.Bucket) (text string) {
	page, err := b.ListVersions(s.t.Context(), "", "", "")
	if err != nil {
		return fmt.Sprintln(b.Name, err)
	}
	for _, v := range page.Versions {
		switch {
		case s.historyLost && (!v.IsLatest || v.IsDeleteMarker()):
		case v.IsDeleteMarker():
			text += v.Key + " deleted\n"
		default:
			text += v.Key + " " + v.ETag + "\n"
		}
	}
	return text
}

// awaitReplica waits until source and replica have the same versions and items, including those of every round that
// are never deleted, and until no current object in photos has the key absent.
func awaitReplica(s *sandbox, absent string) {
	s.t.Helper()
	for _, name := range replicatedBuckets {
		source, replica := clientOn(s, s.at, name), clientOn(s, "remote", name+"-copy")
		awaitEqual(s, name, func() (string, string) {
			if absent != "" && name == "photos" {
				if _, _, err := source.Head(s.t.Context(), absent, ""); !s3client.IsNotFound(err) {
					return absent + " exists", ""
				}
			}
			return describeVersions(s, source), describeVersions(s, replica)
		})
	}
	awaitEqual(s, "items", func() (string, string) {
		return runK2V(s, s.at, "list", "notes", "p"), runK2V(s, "remote", "list", "notes-copy", "p")
	})
}

// awaitEqual polls two listings until they are equal. A restarted node replicates nothing for a minute, and may then
// take another to notice a confirmation.
func awaitEqual(s *sandbox, what string, list func() (source, replica string)) {
	s.t.Helper()
	for late, tick := time.After(2*testTimeout), time.Tick(time.Second); ; {
		source, replica := list()
		if source == replica {
			for round := range s.rounds {
				if key := fmt.Sprint("kept-", round+1); !strings.Contains(source, key) {
					s.t.Fatalf("%s: both sides have lost %s:\n%s", what, key, source)
				}
			}
			return
		}
		select {
		case <-tick:
		case <-late:
			s.t.Fatalf("%s: the source has\n%s\nand the replica\n%s\n%s", what, source, replica,
				s.run("granary status; granary bucket replicate photos"))
		}
	}
}

// copyItemsBack exports the K2V items of the replica and imports them, which the guides describe in prose.
func copyItemsBack(s *sandbox) {
	file := filepath.Join(s.t.TempDir(), "notes.jsonl")
	runK2V(s, "remote", "export", "notes-copy", file)
	runK2V(s, s.at, "import", "notes", file)
}

// awaitPause waits until the status asks for a confirmation, with the command that the guide has too.
func awaitPause(s *sandbox) {
	s.t.Helper()
	s.awaitStatus(func(status statusapi.Status) bool {
		return status.Ready && strings.Contains(status.Warnings.String(), "run `granary node confirm-recovery`")
	})
}

// followLastResort follows one section of last-resorts.md, on the nodes that the sandbox already has.
func followLastResort(s *sandbox, heading string, before hooks) {
	s.t.Helper()
	guide{start: noNodes, before: before}.follow(s, findSection(s.t, readGuide(s.t, "last-resorts"), heading))
}

// confirmRecovery follows the section with which the other recoveries end.
func confirmRecovery(s *sandbox) {
	s.t.Helper()
	awaitPause(s)
	// The import names the objects whose deletion the recovery has undone. This owner keeps them, as it advises.
	s.define("--skip settings --sync-tags", "--skip settings,departed --sync-tags")
	followLastResort(s, "Confirm a recovery", hooks{"granary import": copyItemsBack})
}

// checkRecovered checks that a recovered store works as before: changes reach the replica, which has gained no
// duplicates and lost nothing; the lifecycle rule expires objects; and deleted files go to the trash.
func checkRecovered(s *sandbox) {
	s.t.Helper()
	changeData(s)
	photos := clientOn(s, s.at, "photos")
	expired := fmt.Sprint("tmp/", s.rounds)
	putText(s, photos, expired, "old", http.Header{"X-Granary-Last-Modified": {"Wed, 01 Jan 2020 00:00:00 GMT"}})
	s.run("granary bucket lifecycle photos --run")

	// The oldest version was written before the recovery, so its deletion must find the copy from that time.
	page, err := photos.ListVersions(s.t.Context(), "edited", "", "")
	if err == nil {
		err = photos.Delete(s.t.Context(), "edited", page.Versions[len(page.Versions)-1].VersionId)
	}
	if err != nil {
		s.t.Fatal(err)
	}

	awaitReplica(s, expired)
	s.find(fmt.Sprint("doomed-", s.rounds-1), "granary place trash list anna")
	s.awaitStatus(func(status statusapi.Status) bool { return !strings.Contains(status.Warnings.String(), "paused") })
}

// backupGuide loses the whole store, whose replication must then go on as before.
var backupGuide = guide{
	start: withReplica(startOak),
	omit:  []string{"Get a mail folder back"}, // the mail guide has the same commands
	before: hooks{
		"backup run": defines("/mnt/backup/granary", "./backup", "--replace", "--replace --yes",
			"photos/2026/cat.jpg", "photos/edited"),
		"init --from": func(s *sandbox) {
			s.stopNode("oak")
			s.at = ""
		},
	},
	check: func(s *sandbox) {
		s.runForBuckets(s.fill(replicateCommand))
		checkRecovered(s)
	},
}

// failbackGuide loses the whole store, and rebuilds it from a file with its configuration and from its replica.
var failbackGuide = guide{
	start: withReplica(startOak),
	before: hooks{
		"init --from": func(s *sandbox) {
			changeAndReplicate(s)
			s.stopNode("oak")
			s.at = ""
		},
		"granary import": copyItemsBack,
	},
	check: checkRecovered,
}

// snapshotsGuide takes a snapshot of a single node, and then follows the last resorts to go back to it.
var snapshotsGuide = guide{
	start: withReplica(startOak),
	setup: "granary bucket create archive --owner me",
	check: func(s *sandbox) {
		defines("2027-01-01T09-58-32.958Z", s.find(`(?s).*(\d{4}-\S+Z)`, "granary snapshot list"),
			"/var/lib/granary", "oak", "/mnt/spare/", "", "photos photos", "archive archive")(s)
		s.run("granary import files archive") // only salvage brings these back
		changeAndReplicate(s)

		followLastResort(s, "Preserve the disks", hooks{"systemctl stop": func(s *sandbox) { s.stopNode("oak") }})
		followLastResort(s, "Restore a metadata snapshot", hooks{
			"systemctl start":  func(s *sandbox) { s.startNode("oak", "granary server"); awaitPause(s) },
			"snapshot release": confirmRecovery,
		})
		if _, _, err := clientOn(s, "oak", "archive").Head(s.t.Context(), "cat.jpg", ""); err != nil {
			s.t.Errorf("an object from after the snapshot: %v", err)
		}
		checkRecovered(s)
	},
}

// recoverGuide resets one of three nodes, and then moves the cluster to new addresses.
var recoverGuide = guide{
	start: (*sandbox).startCluster,
	before: hooks{
		"systemctl stop": func(s *sandbox) { loseNode(s, "gamma"); s.at = "gamma" },
		"granary join": func(s *sandbox) {
			s.at = "alpha"
			s.startNode("gamma", "granary join TOKEN --zone lille")
			s.awaitSettled()
		},
		"connect": moveCluster,
	},
	skip:  map[string]string{"granary join": "its hook runs it in the directory of the reset node"},
	check: (*sandbox).awaitSettled,
}

// lastResortsGuide loses two of three nodes.
var lastResortsGuide = guide{
	start: withReplica((*sandbox).startCluster),
	omit:  []string{"Preserve the disks", "Restore a metadata snapshot"}, // see snapshotsGuide
	before: hooks{
		"accept-loss": func(s *sandbox) {
			s.awaitSettled()
			loseNode(s, "beta")
			loseNode(s, "gamma")
			s.run("granary node accept-loss beta --yes")
			s.define("accept-loss lille", "accept-loss gamma --yes")
		},
		"lost discard": defines("discard --versions", "discard --versions", "discard", "discard --yes"),
		"layout plan": func(s *sandbox) {
			awaitPause(s)
			s.startNode("delta", "granary join TOKEN --zone lyon")
			s.startNode("epsilon", "granary join TOKEN --zone lille")
		},
		"verify --full": func(s *sandbox) {
			s.awaitStatus(func(status statusapi.Status) bool { return status.Cluster.Migration == nil })
			s.runLines("granary node remove beta\ngranary node remove gamma")
			s.awaitSettled()
		},
		"granary import": copyItemsBack,
	},
	skip:  map[string]string{"merge": "TestMergeAfterAllNodesWereRestored runs it"},
	check: checkRecovered,
}

// loadSalvagedFiles creates a new cluster from a backup of the configuration and the files that salvage has written.
func loadSalvagedFiles(s *sandbox) {
	s.at, s.historyLost = "new", true
	s.startNode("new", "granary init --from granary.backup --zone paris")
	s.awaitSettled()
	s.runForBuckets("granary import rescued/objects/photos photos --apply-rules")
	copyItemsBack(s)
	s.run("granary node confirm-recovery")
	s.runForBuckets(s.fill(replicateCommand))
	checkRecovered(s)
}

// runForBuckets runs a command. If it names the bucket photos, it runs once for each of s.buckets.
func (s *sandbox) runForBuckets(command string) {
	s.t.Helper()
	if len(s.buckets) == 0 || !strings.Contains(command, "photos") {
		s.run(command)
		return
	}
	for _, name := range s.buckets {
		s.run(strings.ReplaceAll(command, "photos", name))
	}
}
