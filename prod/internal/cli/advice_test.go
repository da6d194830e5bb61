package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/prod/internal/storage/diskfs"
)

var commandTree = sync.OnceValue(func() *kong.Node {
	return new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard}).Model.Node
})

// suggestedCommands returns the granary commands in a sentence. The grammar tells where each of them ends, so a
// command that lacks an argument takes the next word of the sentence, and then fails.
func suggestedCommands(text string) (commands []string) {
	for _, rest := range strings.Split(text, "granary ")[1:] {
		words := strings.Fields(rest[:strings.IndexAny(rest+",", ",;:)`")])
		node := commandTree()
		n := 0
		for ; n < len(words); n++ {
			i := slices.IndexFunc(node.Children, func(c *kong.Node) bool { return c.Name == words[n] })
			if i < 0 {
				break
			}
			node = node.Children[i]
		}
		if n == 0 { // the sentence is about granary itself
			continue
		}
		for _, argument := range node.Positional {
			// Advice must name its backup, because that need not be the default destination.
			isDestination := node.Parent.Name == "backup" && argument.Position == 0
			if argument.Required || isDestination {
				n++
			}
		}
		for ; n < len(words) && (words[n] == "_" || strings.HasPrefix(words[n], "--")); n++ {
			takesValue := func(f *kong.Flag) bool { return "--"+f.Name == words[n] && !f.IsBool() }
			if slices.ContainsFunc(node.Flags, takesValue) {
				n++
			}
		}
		commands = append(commands, "granary "+strings.Join(words[:min(n, len(words))], " "))
	}
	return commands
}

// variablePart matches formatting verbs and placeholders.
var variablePart = regexp.MustCompile(`%[\[\]\d.]*[a-z]|\b[A-Z]{2,}\b`)

// textOf returns the text of a concatenation of strings, with _ for each variable part.
func textOf(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		return textOf(n.X) + textOf(n.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(n.Value)
		return variablePart.ReplaceAllString(text, "_")
	}
	return "_"
}

// adviceInSource returns the commands in all functions that produce the warnings and remedies of the status.
func adviceInSource(t *testing.T) (commands []string) {
	givesAdvice := regexp.MustCompile(`Warning|Remedy|remedies|Integrity|Verification`)
	paths, _ := filepath.Glob("../../../core/*/*/*.go")
	subjects, _ := filepath.Glob("../../../core/api/admin/*/*.go")
	for _, path := range slices.Concat(paths, subjects) {
		source, err := os.ReadFile(path)
		if err == nil && (strings.HasSuffix(path, "_test.go") || !strings.Contains(string(source), "granary ")) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GenDecl:
				return n.Tok == token.CONST
			case *ast.FuncDecl:
				return givesAdvice.Match(source[n.Pos()-1 : n.Type.End()-1])
			case *ast.BinaryExpr, *ast.BasicLit:
				commands = append(commands, suggestedCommands(textOf(n))...)
				return false
			}
			return true
		})
	}
	slices.Sort(commands)
	return slices.Compact(commands)
}

// adviceFollower runs commands that the status has printed, and records them.
type adviceFollower struct {
	*sandbox
	followed []string
}

// awaitAdvice waits for a kind of warning, and returns its commands.
func (f *adviceFollower) awaitAdvice(kind string) []string {
	f.t.Helper()
	var i int
	status := f.awaitStatus(func(s statusapi.Status) bool {
		i = slices.IndexFunc(s.Warnings, func(w health.Warning) bool { return w.Kind == kind })
		return i >= 0
	})
	return suggestedCommands(status.Warnings[i].Text)
}

// askingCommand matches the advised commands that ask for confirmation, which --yes gives in place of a terminal.
var askingCommand = regexp.MustCompile(`^granary (disk adopt|lost discard|place trash empty|snapshot release|` +
	`node (accept-loss|invite --replace|merge-replicas|remove))`)

func (f *adviceFollower) follow(commands ...string) {
	f.t.Helper()
	for _, command := range commands {
		if askingCommand.MatchString(command) {
			command += " --yes"
		}
		f.run(f.fill(command))
	}
	f.followed = append(f.followed, commands...)
}

// TestStatusAdvice runs every command that the status can suggest. It provokes the warnings whose commands depend on
// the situation, and follows them as printed. It finds all other commands in the source code.
func TestStatusAdvice(t *testing.T) {
	t.Parallel()
	f := &adviceFollower{sandbox: newSandbox(t)}
	f.startCluster()
	f.run(withBuckets("vault") + `granary bucket lock vault --governance 1d --yes
		granary token create monitor --scope read --expires 2d
		granary alert add phone http://` + startReceiver(f.sandbox))
	f.follow(f.awaitAdvice("token-expiry")...)
	f.run("echo password | granary key import legacy --allow-short-secret")
	f.follow(f.awaitAdvice("short-secret")...)
	requestDelayedOperation(f.sandbox)
	f.follow(f.awaitAdvice("request-delayed")...)

	// A new machine takes the name of the one that it replaces, after the advice has been printed.
	f.stopNode("gamma")
	advice := f.awaitAdvice("node-offline")
	f.startNode("new", "granary join TOKEN --zone lille --name gamma")
	removal := f.awaitAdvice("duplicate-name")
	f.follow(advice...)
	f.awaitSettled()
	f.follow(removal...)
	f.awaitStatus(func(s statusapi.Status) bool { return !strings.Contains(s.Warnings.String(), "gamma") })

	f.follow("granary layout assign beta --zone lyon --capacity 3G", "granary layout assign beta --capacity 2G")
	f.find(`beta +lyon +1.0 GB \(staged: 2.0 GB\)`, "granary status")
	f.follow("granary alert add phone http://" + startReceiver(f.sandbox))
	f.follow("granary alert test phone", "granary bucket notify vault", "granary bucket replicate vault",
		"granary bucket versioning vault --enable", "granary bucket policy vault", "granary verify",
		"granary clock confirm "+time.Now().UTC().Format(time.DateOnly))
	f.run("granary backup create disk --new; mv disk unmounted; ! granary backup create disk; mv unmounted disk")
	f.follow(f.awaitAdvice("backup-failed")...)
	f.run("granary backup report nightly --exit-status 1")
	f.follow(f.awaitAdvice("backup-job-failed")...)
	f.followed = append(f.followed, "granary disk replace PATH") // TestChores runs it
	// TestAdviceForS3Destination runs these.
	f.followed = append(f.followed, "granary backup run DEST", "granary backup retention DEST FLAGS",
		"granary backup prune DEST FLAGS")
	f.followed = append(f.followed, "granary backup check DEST")  // TestBackupProblemsReachStatus runs it
	f.followed = append(f.followed, "granary disk add PATH")      // TestChores runs it
	f.followed = append(f.followed, "granary layout remove NODE") // TestMoveToFullNode runs it
	f.run("granary group create family; granary place create group/family")
	f.follow("granary place trash empty family")
	f.run("granary user create lodger")
	f.follow("granary user disable lodger")
	f.followed = append(f.followed, "granary bucket delete-old-versions BUCKET") // TestPurgeCommands runs it
	f.followed = append(f.followed, "granary mail purge ADDRESS")                // TestMailOnFullDisk runs it
	f.followed = append(f.followed, "granary bucket end-import BUCKET")          // testImportState runs it
	f.followed = append(f.followed, "granary node accept-loss")                  // its action adds a node, as below
	all := slices.DeleteFunc(adviceInSource(t), func(command string) bool {
		// TestMergeAfterAllNodesWereRestored runs these.
		return strings.Contains(command, "merge") || strings.Contains(command, "confirm-recovery")
	})
	needsStoppedNode := []string{"granary check", "granary salvage"}
	for _, command := range all {
		if !strings.Contains(command, "_") && !slices.Contains(slices.Concat(f.followed, needsStoppedNode), command) {
			f.follow(command)
		}
	}

	f.stopNode("beta")
	f.stopNode("new")
	f.awaitAdvice("no-quorum")
	if text := f.run("granary status"); countScreenLines(text) > 25 || connectionError.MatchString(text) {
		t.Errorf("the status is too long, or has a connection error:\n%s", text)
	}
	advice = f.awaitAdvice("node-offline")
	f.define("ADDRESS", freePort(t))
	f.find("cannot connect to node", "! "+f.fill(advice[0])) // the recovery guide's test has a node to connect to
	f.followed = append(f.followed, advice[0])
	f.find("this alone does not help", "! granary node accept-loss beta")
	f.follow("granary node accept-loss beta")
	f.follow(f.awaitAdvice("node-offline")[1:]...)
	f.stopNode("alpha")
	f.run("rm alpha/blocks/DISK; ! granary check")
	f.follow("granary disk adopt alpha/blocks", "granary check")
	f.define("granary salvage", "granary salvage alpha --to rescued")
	f.follow("granary salvage")

	for _, command := range all {
		pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(command), "_", `\S+`) + "$")
		if !slices.ContainsFunc(f.followed, pattern.MatchString) {
			t.Errorf("the status can suggest %q, which this test has not run", command)
		}
	}
	if t.Logf("commands: %q", all); len(all) < 20 {
		t.Errorf("found only %d commands", len(all))
	}
}

// A move to a node without room ends, the old node keeps serving the blocks, and the move can be undone.
func TestMoveToFullNode(t *testing.T) {
	t.Parallel()
	f := &adviceFollower{sandbox: newSandbox(t)}
	f.startSingleNode("alpha")
	f.run(withBuckets("photos") + "head -c 3000000 /dev/urandom >files/film\n" + withObjects)

	// With this reserve, the disk refuses blocks, but still takes the rows of other replicas.
	space, err := new(diskfs.Quota).MeasureSpace(f.dir, -1)
	if err != nil {
		t.Fatal(err)
	}
	f.startNode("beta", "granary join TOKEN --zone paris --set=data.reserve="+strconv.FormatInt(space.Free*3/2, 10))
	f.run("granary layout remove alpha; granary layout apply --yes")
	f.awaitAdvice("node-still-needed")
	f.find("(?s)may hold blocks.*nothing was changed", "! granary node remove alpha")
	f.find("may hold blocks that their new replicas still lack", "! granary node remove alpha --json")
	f.run("granary verify --full --wait")

	f.run("granary layout revert --to 1; granary layout apply --yes")
	f.awaitStatus(func(s statusapi.Status) bool { return s.Cluster.Migration == nil && s.Integrity.Degraded == 0 })
	f.run("granary node remove beta")
	f.run("granary verify --full --wait")
}
