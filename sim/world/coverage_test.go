package world_test

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/audit"
	"granary/netsim"
	"granary/sim/fault"
	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
	"granary/sim/testtier"
	"granary/sim/world"
)

const (
	exemptionsFile = "testdata/not-generated.txt"
	// The sample grows by batches of steps until it has all required operations. The rarest need several.
	batchesMin = 2
	batchesMax = 30
	// A batch has up to stepsPerKind steps of each kind, from listsPerBatch lists.
	stepsPerKind  = 30
	listsPerBatch = 50
)

// Each operation of the S3, K2V and admin APIs that may change something is served in a sample of generated steps
// and operators' steps, according to the nodes' audit log, or is listed with the reason why it is not generated.
func TestEveryWriteIsGeneratedOrListed(t *testing.T) {
	testtier.SkipSlow(t)
	writes, exempt := listWrites(t), readExemptions(t)
	log := newOperationLog()
	missing := func() []string {
		return slices.DeleteFunc(slices.Clone(writes), func(name string) bool {
			return log.served[name] || slices.Contains(exempt, name)
		})
	}

	runOperatorSteps(t, log)
	for batch := 0; batch < batchesMin || (len(missing()) > 0 && batch < batchesMax); batch++ {
		runGeneratedSteps(t, log, uint64(batch))
	}

	for _, name := range missing() {
		t.Errorf("%s is not generated: add it to sim/model/generator, or to %s", name, exemptionsFile)
	}
	for i, name := range exempt {
		if log.served[name] || !slices.Contains(writes, name) || slices.Contains(exempt[:i], name) {
			t.Errorf("%s is generated, is no write or is listed twice: remove it from %s", name, exemptionsFile)
		}
	}
}

// listWrites returns the operations that may change something, each as its API and its name or route.
func listWrites(t *testing.T) (writes []string) {
	const s3Table = "../../core/api/s3/internal/operation/table.go"
	for _, fields := range readLiterals(t, s3Table, "subresource") {
		for _, verb := range []string{"Put", "Delete"} {
			if fields[verb] != "" {
				writes = append(writes, "s3 "+verb+fields["Name"])
			}
		}
	}
	for _, fields := range readLiterals(t, s3Table, "Operation") {
		if fields["Method"] != "get" && fields["Method"] != "head" {
			writes = append(writes, "s3 "+fields["Name"])
		}
	}
	for _, fields := range readLiterals(t, "../../core/api/k2v/request.go", "operation") {
		if fields["writes"] == "true" {
			writes = append(writes, "k2v "+fields["name"])
		}
	}
	for _, o := range admin.Operations() {
		if o.Method != http.MethodGet {
			writes = append(writes, "admin "+o.Pattern())
		}
	}
	return writes
}

// readLiterals returns the fields of each composite literal of a type in a Go file. The routing tables of S3 and K2V
// are private to their packages.
func readLiterals(t *testing.T, path, typeName string) (literals []map[string]string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		literal, ok := node.(*ast.CompositeLit)
		if !ok || literal.Type == nil || types.ExprString(literal.Type) != typeName {
			continue
		}
		fields := map[string]string{}
		for _, element := range literal.Elts {
			field := element.(*ast.KeyValueExpr)
			fields[types.ExprString(field.Key)] = strings.Trim(types.ExprString(field.Value), `"`)
		}
		literals = append(literals, fields)
	}
	if len(literals) == 0 {
		t.Fatalf("%s no longer has the table of operations", path)
	}
	return literals
}

// readExemptions returns the operations in exemptionsFile. Each paragraph there must begin with a reason.
func readExemptions(t *testing.T) (names []string) {
	text, err := os.ReadFile(exemptionsFile)
	if err != nil {
		t.Fatal(err)
	}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		if !strings.HasPrefix(paragraph, "# ") {
			t.Errorf("%s gives no reason for:\n%s", exemptionsFile, paragraph)
		}
		for line := range strings.SplitSeq(paragraph, "\n") {
			if !strings.HasPrefix(line, "#") {
				names = append(names, line)
			}
		}
	}
	return names
}

// operationLog collects the operations that the nodes have served, named as by listWrites.
type operationLog struct {
	served      map[string]bool
	adminRoutes *http.ServeMux
}

func newOperationLog() *operationLog {
	l := &operationLog{served: map[string]bool{}, adminRoutes: http.NewServeMux()}
	for _, o := range admin.Operations() {
		l.adminRoutes.Handle(o.Pattern(), http.NotFoundHandler())
	}
	return l
}

func (l *operationLog) record(e audit.Entry) {
	name := e.Operation
	if e.API == "admin" {
		method, target, _ := strings.Cut(name, " ")
		_, name = l.adminRoutes.Handler(httptest.NewRequest(method, target, nil))
	}
	l.served[e.API+" "+name] = true
}

// startAuditedWorld forms a cluster whose audit log goes to log. The caller must close it.
func startAuditedWorld(t *testing.T, log *operationLog, nodes int) *world.World {
	options := world.DefaultOptions(1, netsim.UniformTopology("audited", nodes, 1, netsim.Path{}, netsim.Path{}))
	options.Replicas = nodes
	options.Partitions = 4
	options.Audit = log.record
	w, err := world.New(options)
	if err == nil {
		err = w.FormCluster()
	}
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func runOperatorSteps(t *testing.T, log *operationLog) {
	w := startAuditedWorld(t, log, 3)
	defer w.Close()
	for _, step := range fault.OperatorSteps() {
		w.InjectFaults([]fault.Event{{Kind: step.Kind, On: w.Machines[0].Name, For: time.Second}})
		if err := w.Sched.Run(5 * time.Second); err != nil {
			t.Fatalf("%s: %v", step.Kind, err)
		}
	}
}

// runGeneratedSteps runs a batch of short lists of steps at once, on a single node. It omits most steps of the common
// kinds, so that it can afford enough lists to have the rare ones.
func runGeneratedSteps(t *testing.T, log *operationLog, seed uint64) {
	w := startAuditedWorld(t, log, 1)
	defer w.Close()
	owner, err := w.CreateOwner()
	if err != nil {
		t.Fatal(err)
	}

	r, clients := rand.New(rand.NewPCG(seed, 0)), w.NewClients()
	counts := map[model.Kind]int{}
	isSurplus := func(s generator.Step) bool {
		counts[s.Kind]++
		return counts[s.Kind] > stepsPerKind && s.Lane != generator.SetupLane
	}
	err = w.Do(time.Hour, func(context.Context) error {
		var tasks []func()
		for i := range listsPerBatch {
			steps := generator.Draw(r,
				generator.Options{Steps: 200, Span: time.Second, Prefix: fmt.Sprint("list", i), BlockSize: 1 << 10})
			steps = slices.DeleteFunc(steps, isSurplus)
			d := driver.New(clients, owner, &checker.History{Day: model.Day})
			d.WebhookURL = "http://webhook/"
			tasks = append(tasks, clients.Go(func() {
				d.SetUp(steps)
				d.Run(steps, time.Hour)
			}))
		}
		for _, wait := range tasks {
			wait()
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
