package cli

import (
	"strings"

	"github.com/alecthomas/kong"
)

// example is a command line that the help shows.
type example struct {
	purpose string // a sentence without its period
	args    string // separated by spaces, without the program's name
}

// examples holds the examples by the path of their command. Each command on the first page of the help needs one, for
// itself or for a subcommand. The help of a group shows the first example of each of its commands.
var examples = map[string][]example{
	"server": {
		{"Try granary, with a ready-made access key and bucket", "server --dev"},
		{"Start a node that init or join has set up", "server --data /srv/granary"},
	},
	"init": {
		{"Create a store on a single machine", "init --replicas 1 --zone home"},
		{"Create the first of three nodes in three zones",
			"init --zones 3 --zone paris --advertise paris.example.org"},
		{"Rebuild a lost single node from its backup", "init --from /mnt/backup/granary --zone home --replicas 1"},
	},
	"join":         {{"Join with the token that init or node invite has printed", "join TOKEN --zone lyon"}},
	"console":      {{"Sign in with the right to change everything", "console --scope admin"}},
	"config check": {{"Check the configuration before a restart", "config check"}},

	"key create": {{"Create an access key for an application", "key create laptop --create-buckets"}},
	"key rotate": {{"Replace a secret, and accept the old one for a week", "key rotate laptop --overlap 7d"}},
	"env": {
		{"Print the endpoint and the credentials of a key", "env --key laptop"},
		{"Print them as a section for rclone.conf", "env --key laptop --rclone"},
	},
	"bucket create": {{"Create a bucket that belongs to an access key", "bucket create photos --owner laptop"}},
	"bucket allow":  {{"Let another key read and write it", "bucket allow photos --key phone --read --write"}},
	"bucket quota":  {{"Limit its size", "bucket quota photos --size 500G"}},

	"bucket versioning": {{"Keep deleted and overwritten files", "bucket versioning photos --enable"}},

	"user create": {{"Create a user", "user create anna"}},
	"user invite": {{"Print a link with which she sets her password", "user invite anna"}},
	"place create": {
		{"Give a user a private bucket with a trash", "place create user/anna --quota 100G"},
		{"Give a group a shared one", "place create group/family --quota 500G"},
	},
	"share create": {
		{"Let guests download a folder for a week", "share create photos/2026/wedding --expires 7d"},
		{"Let guests upload files", "share create photos/inbox --new-folder --upload --expires 30d"},
	},
	"import": {
		{"Copy a directory into a bucket", "import /srv/pictures photos"},
		{"Copy all buckets of another store, such as MinIO", "import https://old.example.org --key KEY"},
		{"Copy all of a Garage cluster, with its admin token in GARAGE_ADMIN_TOKEN",
			"import https://old.example.org:3900 --garage-admin https://old.example.org:3903"},
	},

	"backup run": {
		{"Start a new backup on another disk", "backup run /mnt/backup/granary --new"},
		{"Add a run to it, as a nightly job does", "backup run /mnt/backup/granary"},
	},
	"backup list": {
		{"List the runs of the nightly backup that hold a file", "backup list photos/2026/cat.jpg"},
		{"List the files of a bucket in run 41", "backup list photos --files --at 41"},
	},
	"backup restore": {
		{"Write a copy from run 41 into a local directory", "backup restore photos/2026/cat.jpg --at 41 --to rescued"},
		{"Put it back, and overwrite the present content", "backup restore photos/2026/cat.jpg --at 41 --replace"},
		{"Put back the deleted files of a folder", "backup restore photos/2026 --at 41"},
	},
	"object history":  {{"List the versions of a file", "object history photos 2026/cat.jpg"}},
	"object undelete": {{"Undelete a file (add --prefix for a folder)", "object undelete photos 2026/cat.jpg"}},
	"object restore":  {{"Return a file to its state of 24 hours ago", "object restore photos 2026/cat.jpg --at 1d"}},
	"mail restore":    {{"Bring back the mail deleted in two days", "mail restore anna@example.org --since 2d"}},
	"verify": {
		{"Verify a sample, for up to a minute", "verify"},
		{"Verify every object of a bucket", "verify photos --full --wait"},
	},
	"scrub start":  {{"Scrub now, instead of at the next of the 14-day intervals", "scrub start"}},
	"scrub status": {{"Show the result", "scrub status"}},
	"check":        {{"Stop the node first, and then read all of its blocks", "check --blocks"}},

	"status": {
		{"Show the verdict, the nodes and any warnings", "status"},
		{"Print everything for a script", "status --json"},
	},
	"alert add":  {{"Send warnings to a phone", "alert add phone ntfy://ntfy.example.org/my-secret-topic"}},
	"alert test": {{"Check that they arrive", "alert test"}},
	"usage":      {{"Find out what takes the space", "usage --all"}},
	"node invite": {
		{"Print the command with which a new machine joins", "node invite"},
		{"Let the new machine replace a dead node", "node invite --replace lille"},
	},
	"node ok-to-stop": {{"Ask before you switch off a node", "node ok-to-stop lyon"}},
	"node restart":    {{"Restart all nodes, one at a time", "node restart --rolling"}},
	"disk list":       {{"Show the free space and the state of each disk", "disk list"}},
	"disk add":        {{"Use a new disk, after you have mounted it", "disk add /mnt/disk2"}},
	"disk replace":    {{"Use an empty disk, mounted in place of a failed one", "disk replace /mnt/disk2"}},
	"layout assign":   {{"Stage a new capacity for a node", "layout assign lyon --capacity 3T"}},
	"layout plan":     {{"See what the staged changes would do", "layout plan"}},
	"layout apply":    {{"Apply them", "layout apply"}},
}

// listExamples returns the examples of a command, or the first example of each command in a group.
func listExamples(n *kong.Node) []example {
	if n.Leaf() {
		return examples[commandPath(n)]
	}
	var list []example
	for _, command := range n.Leaves(true) {
		if own := examples[commandPath(command)]; len(own) > 0 {
			list = append(list, own[0])
		}
	}
	return list
}

// formatExamples returns each example as a comment and a command, so that both lines can be pasted into a shell.
func formatExamples(list []example) string {
	var b strings.Builder
	for _, e := range list {
		b.WriteString("  # " + e.purpose + "\n")
		b.WriteString("  granary " + e.args + "\n")
	}
	return b.String()
}
