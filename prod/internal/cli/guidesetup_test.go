package cli

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"syscall"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

type hooks = map[string]func(*sandbox)

// withBuckets returns commands that create the access key "me", its buckets, and a folder of files to upload.
func withBuckets(names string) string {
	return "granary key create me --create-buckets --set-dates\n" +
		regexp.MustCompile(`(\S+) ?`).ReplaceAllString(names, "granary bucket create $1 --owner me\n") +
		"mkdir -p files/2026 files/documents; echo x | tee files/cat.jpg files/2026/cat.jpg files/documents/a\n"
}

const (
	withObjects = "granary import files photos\n"
	// readPolicyJSON stands for the identity policies that the guides leave to the reader.
	readPolicyJSON = `'{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::photos/*"}}'`
)

func noNodes(*sandbox)     {}
func useOwnKey(s *sandbox) { s.useKey("me") }

// defines returns a function that defines placeholders. Its arguments are pairs of a placeholder and its value.
func defines(pairs ...string) func(*sandbox) {
	return func(s *sandbox) { s.values = slices.Concat(pairs, s.values) }
}

// defineRemoteStore makes the current node and one of its keys the other store of later commands.
func defineRemoteStore(s *sandbox, key string) {
	vars := s.clientSettings(key)
	for _, host := range []string{"s3.example.org", "s3.example.net", "old.example.org"} {
		s.define("https://"+host, vars["AWS_ENDPOINT_URL"])
		s.define("https://"+host+":3900", vars["AWS_ENDPOINT_URL"])
		s.define("https://"+host+":3904", vars["K2V_ENDPOINT"])
	}
	defines("--key KEY", "--key "+vars["AWS_ACCESS_KEY_ID"], "--region garage", "--region us-east-1",
		"--region eu-1", "--region us-east-1", "/mnt/elsewhere/", "./")(s)
	s.secret = vars["AWS_SECRET_ACCESS_KEY"]
}

// withRemoteStore returns a function that starts another store, prepares it, and then starts a single node.
func withRemoteStore(setup string) func(*sandbox) {
	return func(s *sandbox) {
		s.startSingleNode("remote")
		s.run(setup)
		defineRemoteStore(s, "me")
		s.startSingleNode("oak")
	}
}

// startReceiver returns the address of a server that accepts all alerts and events.
func startReceiver(s *sandbox) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte("{}"))
	}))
	s.t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func adminURL(s *sandbox) string {
	return s.awaitStatus(func(statusapi.Status) bool { return true }).Console.URL
}

// requestDelayedOperation makes the new token "stolen" ask for an operation that object lock delays, and returns the
// ID of the request.
func requestDelayedOperation(s *sandbox) string {
	token := s.find(`granary-admin-\S+`, "granary token create stolen --scope admin")
	s.run("! GRANARY_ADMIN_TOKEN=" + token + " granary node invite --admin " + adminURL(s))
	return s.find(`object-lock cancel ([\w-]+)`, "granary status")
}

// loseNode stops a node, and waits until the current node has noticed.
func loseNode(s *sandbox, name string) {
	s.stopNode(name)
	s.awaitStatus(func(status statusapi.Status) bool {
		return slices.ContainsFunc(status.Nodes, func(n diagnosis.Node) bool { return n.Name == name && !n.Connected })
	})
}

// moveCluster restarts the nodes of startCluster at new addresses, and checks that alpha accepts no other node in the
// place of beta.
func moveCluster(s *sandbox) {
	names := []string{"alpha", "beta", "gamma"}
	for _, name := range names {
		s.stopNode(name)
	}
	addresses := map[string]string{}
	for _, name := range names {
		addresses[name] = s.startNode(name, "granary server")
	}
	s.find("is not beta", "! granary node connect beta "+addresses["gamma"])
	defines("lyon 192.168.7.21", "beta "+addresses["beta"], "lille lille.example.org", "gamma "+addresses["gamma"])(s)
}

// checkHomeFolder checks that a user has everything that clients need in their own folder, and nothing in another.
func checkHomeFolder(s *sandbox, name string) {
	s.expectAccess("allowed", "user/"+name+" s3:GetBucketLocation home")
	s.expectAccess("allowed", "user/"+name+" s3:ListBucket home --prefix "+name+"/")
	for _, request := range []string{"s3:ListBucket home", "s3:ListBucket home --prefix " + name,
		"s3:ListBucket home --prefix ben/", "s3:ListBucketMultipartUploads home", "s3:GetObject home/ben/a"} {
		s.expectAccess("denied", "user/"+name+" "+request)
	}
}

// checkBackupKey checks that a key can delete objects in the bucket vault, but cannot destroy their versions.
func checkBackupKey(s *sandbox, key string) {
	s.expectAccess("allowed", key+" s3:DeleteObject vault/a")
	s.expectAccess("denied", key+" s3:DeleteObjectVersion vault/a")
	s.expectAccess("denied", key+" s3:PutLifecycleConfiguration vault")
}

var guides = map[string]guide{
	"access-control": {
		setup:  withBuckets("photos media") + withObjects + "granary key create ben; cp files/cat.jpg .",
		before: hooks{"aws s3api": useOwnKey},
	},
	"access-control#Users and groups": {
		setup: withBuckets("photos") + "granary user create ben; echo " + readPolicyJSON +
			" | tee read-only.json notes.txt",
		files: map[string]string{"home.json": "aws:username"},
		before: hooks{"group add": func(s *sandbox) {
			key := s.find(`(GK\w+) .*laptop`, "granary key list")
			s.define("KEY", key)
			s.useKey(key)
		}},
		check: func(s *sandbox) { checkHomeFolder(s, "anna") },
	},
	"access-control#Assume a role": {
		setup: withBuckets("photos"),
		files: map[string]string{"assume.json": "sts:AssumeRole"},
		check: checkRoles,
	},
	"access-control#Declare keys and buckets in a file": {
		setup: "echo " + readPolicyJSON + " > home.json",
		files: map[string]string{"access.toml": "[keys.anna]"},
	},
	"backup": backupGuide,
	"replication#Rebuild a cluster from a replica": failbackGuide,
	"household": {
		before: hooks{"user delete": func(s *sandbox) {
			s.find(`quota +20.0 GB.*\nplace +bucket anna, with a quota of 200`, "granary user info anna")
			s.find(`quota +50.0 GB`, "granary user create ben; granary user info ben")
			s.expectAccess("allowed", "user/anna s3:PutObject family/a")
			s.expectAccess("denied", "user/anna s3:PutBucketPolicy anna")
			s.expectAccess("denied", "user/ben s3:GetObject anna/a")
			s.expectAccess("denied", "user/anna s3:DeleteObjectVersion family/a")
		}},
		skip: map[string]string{"rclone ": "make e2e runs it, with a person's key"},
	},
	"household#Share files by link": {
		files: map[string]string{"no-publishing.json": "granary:CreateShareLink"},
		setup: withBuckets("photos") + "mv files/documents files/2026/wedding; echo 'open sesame' > password.txt\n" +
			"echo cake > files/2026/cake.jpg\n" + withObjects,
		before: hooks{"share delete": func(s *sandbox) {
			s.define("ID", s.find(`"id": "(.*)"`, "granary share list --json"))
		}},
	},
	"backup-security": {
		skip: map[string]string{"rescued-backup": "make check-package runs it"},
		before: hooks{"backup prune": func(s *sandbox) {
			defines("/mnt/backup/granary", "./backup", "--release 41", "--keep 1")(s)
			s.run("granary backup run ./backup --new --allow-local")
		}},
	},
	"change-layout": {
		start: (*sandbox).startCluster,
		before: hooks{
			"--replace lille": func(s *sandbox) {
				loseNode(s, "gamma")
				defines("--replace lille", "--replace gamma --yes", "remove lyon", "remove beta --yes")(s)
			},
			"join TOKEN": func(s *sandbox) {
				s.define("join TOKEN", "join "+s.find(`granary-join-\S+`, "granary node invite --replace gamma --yes"))
			},
			"join TOKEN --zone lyon": func(s *sandbox) {
				s.nodes["node3"].awaitOutput("has been replaced, and is no longer a member")
				s.find(`node3 +lille`, "granary node list")
				s.define("join TOKEN", "join TOKEN")
			},
			"node remove lyon": (*sandbox).awaitSettled,
		},
	},
	"change-layout#Replace the node with the open port": replaceOpenNodeGuide,

	"change-layout#Stop a node": {start: (*sandbox).startCluster, also: []string{"Rolling restart"}},
	"change-layout#Move a node to another home": {
		also:  []string{"When other things change"},
		start: (*sandbox).startCluster,
		setup: withBuckets("photos") + withObjects + "granary key create ben; granary key create laptop",
		before: hooks{
			"layout assign": defines("assign lille", "assign gamma", "--with-contents", "--with-contents --yes"),
			"granary import": func(s *sandbox) {
				vars := s.clientSettings("ben")
				defines("http://127.0.0.1:3900", vars["AWS_ENDPOINT_URL"], "KEY", vars["AWS_ACCESS_KEY_ID"])(s)
				s.secret = vars["AWS_SECRET_ACCESS_KEY"]
			},
			"bucket replicate": func(s *sandbox) {
				s.startSingleNode("remote")
				s.run(withBuckets("pictures"))
				defineRemoteStore(s, "me")
				s.at = "alpha"
			},
		},
	},
	"disk-space": {
		setup:  withBuckets("videos") + "granary import files videos",
		before: hooks{"layout assign": defines("2T", "3G")},
	},
	"recover#Disk errors": {before: hooks{"granary check": func(s *sandbox) { s.stopNode("oak") }}},
	"disks": {
		// make check-kernel runs the last of these, and make check-package the others.
		omit: []string{"Replace a failed disk", "Replace the disk of the data directory",
			"Add a disk", "Drain a disk", "USB disks"},
		setup: withBuckets("photos") + "head -c 99999 /dev/urandom > files/large\n" + withObjects,
		before: hooks{
			"systemctl stop":  func(s *sandbox) { s.stopNode("oak") },
			"cp -a":           func(s *sandbox) { s.run("cp -a oak/. new/") },
			"sudo mount":      func(s *sandbox) { s.run("rm -r oak; mv new oak") },
			"systemctl start": func(s *sandbox) { s.startNode("oak", "granary server"); s.awaitSettled() },
		},
	},
	"event-notifications": {
		setup: withBuckets("photos"),
		before: hooks{"bucket notify": func(s *sandbox) {
			s.define("https://example.org", "http://"+startReceiver(s))
			useOwnKey(s)
		}},
	},
	"disks#Move a node off a union": fileSystemsGuide,
	"../tutorial/cluster#Expand a single node": {before: hooks{
		"granary init": func(s *sandbox) {
			s.startNode("node1", "granary server --dev")
			s.stopNode("node1")
			delete(s.nodes, "node1") // so that the next node gets its directory
			s.at = ""
		},
		"--replicas 2": func(s *sandbox) {
			s.awaitStatus(func(status statusapi.Status) bool { return status.Cluster.Replicas == 3 })
			s.at = "oak"
			s.startNode("elm", "granary join TOKEN --zone lyon")
		},
	}},
	"import": {
		start: withRemoteStore(withBuckets("photos music") + withObjects),
		setup: "granary key create me; mkdir -p drive/cat.jpg pictures; touch drive/cat.jpg/xl.meta pictures/a",
		before: hooks{
			"granary import":     defines("/mnt/drive1/photos", "drive", "/srv/", "./"),
			"GARAGE_ADMIN_TOKEN": startGuideGarage,
		},
	},
	"replace-minio": {skip: map[string]string{"rm old-iam": "make check-containers runs it"}},
	"containers": {skip: map[string]string{
		"cd prod":      "make check-containers runs it",
		"curl":         "make check-containers runs it",
		"COMPOSE_FILE": "make check-containers runs it",
	}},
	"install":      {start: noNodes, omit: []string{"Move a node into the service"}},
	"last-resorts": lastResortsGuide,
	"mail": {
		start: withRemoteStore(withBuckets("backups") + "granary key create replica"),
		before: hooks{
			"server --dev":   func(s *sandbox) { s.at = "" },
			"mail user list": func(s *sandbox) { s.run("granary mail user add bob@example.org") },
			"granary backup list": func(s *sandbox) {
				defines("/mnt/backup/granary", "./backup", "--at 2d", "--at 0s")(s)
				s.env = append(s.env, "GRANARY_PASSPHRASE="+s.secret)
				s.run("granary backup create ./backup --new; granary backup restore ./backup mail --to saved")
				s.run("mv saved/_granary/mail mail")
			},
			"create mail-ID": func(s *sandbox) {
				s.define("mail-ID", s.find(`mail-\w+`, "granary bucket list"))
				s.at = "remote"
				s.run("granary mail user list")
			},
			"replicate mail-ID": func(s *sandbox) { defineRemoteStore(s, "replica"); s.at = "node2" }, // the dev store
			"key delete replica": func(s *sandbox) {
				s.at = "remote"
				s.run("granary mail user add carol@example.org") // in place of replicating the bucket mail too
			},
			"key create alice":    func(s *sandbox) { s.at = "oak" },
			"mail init":           func(s *sandbox) { s.useKey("alice") },
			"mail backup restore": func(s *sandbox) { s.startSingleNode("restored") },
		},
		check: func(s *sandbox) { s.find("alice@example.org", "granary mail user list") },
		skip: map[string]string{
			"mbsync -c":   "it needs mbsync",
			"mail import": "it needs another IMAP server",
			"mail serve":  "it needs a relay and fixed ports",
		},
	},
	"monitoring": {
		setup: withBuckets("photos"),
		before: hooks{
			"alert add": func(s *sandbox) {
				s.define("ntfy.example.org/my-secret-topic", startReceiver(s)+"/topic?scheme=http")
			},
			"curl":    func(s *sandbox) { s.define("http://127.0.0.1:3903", adminURL(s)) },
			"socket=": defines("/var/lib/granary", "oak", "seconds=20", "seconds=1"),
		},
		skip: map[string]string{"--acknowledge": "a node that listens only on loopback lacks that warning"},
	},
	"object-lock": {before: hooks{
		"key create": defines("--compliance 30d", "--compliance 30d --yes"), // there is no terminal
		"key create replica": func(s *sandbox) {
			checkBackupKey(s, "backup")
			s.run("mkdir -p files/documents; echo x > files/documents/a; granary import files vault --skip dates")
			s.startSingleNode("remote")
		},
		"bucket replicate": func(s *sandbox) {
			checkBackupKey(s, "replica")
			defineRemoteStore(s, "replica")
			s.at = "oak"
		},
		"aws s3 rm": func(s *sandbox) {
			s.at = "remote"
			s.awaitStatus(func(status statusapi.Status) bool { return status.Stored.Versions > 0 })
			s.at = "oak"
			s.define("aws ", `eval "$(granary env --key backup)"; aws `)
			s.define("2026-12-21T16:49:13Z", "0s")
		},
		"key delete backup": func(s *sandbox) {
			s.run("granary bucket allow vault --key backup --delete-versions")
			s.expectAccess("allowed", "backup s3:DeleteObjectVersion vault/a")
		},
		"object-lock cancel": func(s *sandbox) { defines("ID", requestDelayedOperation(s), "NAME", "stolen")(s) },
	}},
	"plan-layout": {
		start: func(s *sandbox) {
			s.startCluster()
			s.startNode("joe", "granary join TOKEN --zone lyon")
			defines("3T", "3G", "assign eve", "assign gamma")(s)
		},
		files:  map[string]string{"cluster.toml": "node = ["},
		before: hooks{"assign eve": (*sandbox).awaitSettled},
	},
	"plan-layout#Erasure coding": {start: (*sandbox).startCluster, setup: withBuckets("archive")},

	"recover":     recoverGuide,
	"replication": {start: withRemoteStore(withBuckets("photos-copy notes")), setup: withBuckets("photos notes")},
	"run-at-home": {start: noNodes},

	"recover#A log that was set aside": logSetAsideGuide,
	"run-at-home#Offline reads":        {setup: withBuckets("photos")},
	"encryption-at-rest#SSE-C":         {setup: withBuckets("demo") + "echo x > file", before: hooks{"aws": useOwnKey}},
	"versioning#Lifecycle rules": {
		setup: withBuckets("photos logs"),
		also:  []string{"Storage classes and transitions"},
	},

	"last-resorts#Metadata snapshots": snapshotsGuide,
	"last-resorts#Salvage": {
		start: withReplica(startOak),
		before: hooks{"granary salvage": func(s *sandbox) {
			s.run("granary bucket create archive --owner me; granary import files archive")
			s.run("granary backup save-settings granary.backup")
			s.nodes["oak"].signal(syscall.SIGKILL)
			s.nodes["oak"].awaitExit()
			defines("/mnt/old", "oak", "/mnt/new/", "")(s)
		}},
		check: func(s *sandbox) {
			s.run("diff -r files rescued/objects/archive")
			s.find("may be missing", "rm oak/metadata.db-log0; ! granary salvage oak --to again")
			loadSalvagedFiles(s)
		},
	},
	"security-incidents": {
		start:  (*sandbox).startCluster,
		setup:  "granary key create me; granary token create old --scope read",
		before: hooks{"node remove": defines("NODE", "gamma", "KEY", "me", "laptop", "me", "NAME", "old")},
	},
	"single-sign-on": {
		// The Ed25519 key is the example of RFC 8037. With fixed keys, no provider is contacted.
		setup: `echo '{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"a",` +
			`"x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}' > jwks.json` + "\n" +
			"granary user create anna; echo " + readPolicyJSON + " > deploy.json",
		before: hooks{"provider add": defines("--client-id granary", "--audience granary --jwks jwks.json",
			"add github", "add --jwks jwks.json github")},
	},
	"tls": {
		setup: withBuckets("vault"),
		before: hooks{"env --key": func(s *sandbox) {
			s.define("KEY", s.find(`(GK\w+) +laptop`, "granary key list"))
		}},
	},
	"upgrade": {start: (*sandbox).startCluster},
	"recover#Verify objects": {
		also:  []string{"Scrub disks", "Check a data directory"},
		setup: withBuckets("photos") + withObjects,
		before: hooks{
			"granary check": func(s *sandbox) { s.stopNode("oak") },
		},
	},
	"versioning": {setup: withBuckets("photos") + withObjects, before: hooks{"--at": defines("90m", "0s")}},
	"website":    {setup: "granary key create me; mkdir public; echo x > public/index.html"},
}
