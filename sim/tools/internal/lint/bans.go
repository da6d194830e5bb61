package lint

import (
	"go/ast"
	"slices"
	"strings"
)

// forbiddenAPI forbids a set of names from one package in deterministic code. Methods are written as Type.Method.
type forbiddenAPI struct {
	pkg     string
	names   string // separated by spaces; * means every name of the package, methods excepted
	except  string // for *: the names that are allowed
	instead string
	unless  func(*determinismChecker, *ast.Ident) bool // reports whether a particular use is allowed anyway
}

const (
	insteadOfClock   = "ask env.Now (monotonic) or env.Wall"
	insteadOfTimer   = "use env.Sleep, Waiter.ParkFor or Queue.GetFor"
	insteadOfContext = "contexts come from the Env: env.Background, env.WithCancel, env.WithTimeout"
	insteadOfRand    = "draw from env.Rand(stream)"
	insteadOfSecret  = "take env.Secret(n)"
	insteadOfLock    = "use env.NewLock for a short section, rt.Mutex across a wait"
	insteadOfWorld   = "core, netsim and sim do not touch the machine; let prod or a cmd hand it in"
	insteadOfServer  = "handlers only: nothing here may open sockets or start goroutines"
	insteadOfForm    = "it spools to files; use url.ParseQuery or a multipart.Reader"
	insteadOfLog     = "log through the Env (env.Info), which adds the time"
	insteadOfProc    = "decisions must not depend on the machine; rt has no replacement"
)

// bans lists every forbidden name. The canary test data uses each once.
var bans = []forbiddenAPI{
	{pkg: "", names: "print println", instead: insteadOfLog},
	{pkg: "", names: "close", instead: insteadOfChan},
	{pkg: "time", names: "Now Since Until", instead: insteadOfClock},
	{pkg: "time", names: "Sleep After AfterFunc Tick NewTimer NewTicker", instead: insteadOfTimer},
	{
		pkg:     "time",
		names:   "Local LoadLocation Time.Local",
		instead: "it depends on the machine's time zone: use time.UTC",
	},
	{
		pkg:     "time",
		names:   "Unix UnixMilli UnixMicro",
		unless:  (*determinismChecker).isConvertedToUTC,
		instead: "it returns a time in the machine's time zone: add .UTC()",
	},
	{
		pkg: "context",
		names: "Background TODO WithCancel WithCancelCause WithTimeout WithTimeoutCause " +
			"WithDeadline WithDeadlineCause AfterFunc WithoutCancel",
		instead: insteadOfContext,
	},
	{
		pkg:     "math/rand",
		names:   "*",
		except:  "Rand Source Source64 Zipf New NewSource NewZipf",
		instead: insteadOfRand,
	},
	{
		pkg:     "math/rand/v2",
		names:   "*",
		except:  "Rand Source PCG ChaCha8 Zipf New NewPCG NewChaCha8 NewZipf",
		instead: insteadOfRand,
	},
	{pkg: "crypto/rand", names: "*", instead: insteadOfSecret},
	{pkg: "hash/maphash", names: "*", instead: "its seed differs from run to run: use hash/fnv or blake3"},
	{pkg: "sync", names: "*", except: "Once OnceFunc OnceValue OnceValues Locker", instead: insteadOfLock},
	{
		pkg:     "runtime",
		names:   "*",
		except:  "Caller Callers CallersFrames Frame Frames Error Version KeepAlive",
		instead: insteadOfProc,
	},
	{
		pkg:     "runtime/debug",
		names:   "*",
		except:  "Stack PrintStack ReadBuildInfo BuildInfo BuildSetting Module",
		instead: insteadOfProc,
	},
	{pkg: "weak", names: "*", instead: "what the collector frees differs from run to run; keep a plain map"},
	{pkg: "unique", names: "*", instead: "handles live in a table of the process; compare the values"},
	{
		pkg:     "os",
		names:   "*",
		except:  "FileMode FileInfo ErrNotExist ErrExist ErrClosed",
		instead: insteadOfWorld,
	},
	{pkg: "os/exec", names: "*", instead: insteadOfWorld},
	{pkg: "os/signal", names: "*", instead: insteadOfWorld},
	{pkg: "os/user", names: "*", instead: insteadOfWorld},
	{pkg: "path/filepath", names: "Abs EvalSymlinks Glob Walk WalkDir", instead: insteadOfWorld},
	{pkg: "syscall", names: "*", instead: insteadOfWorld},
	{
		pkg:   "net",
		names: "*",
		except: "Addr Error ErrClosed IP IPMask IPNet IPv4 CIDRMask ParseIP ParseCIDR " +
			"JoinHostPort SplitHostPort",
		instead: "connections come from rpc.Transport",
	},
	{pkg: "crypto/tls", names: "*", instead: "connections come from rpc.Transport"},
	{
		pkg:     "crypto/cipher",
		names:   "NewGCMWithRandomNonce",
		instead: "give NewGCM a nonce that no other message of its key has, or one of env.Secret",
	},
	{pkg: "crypto/ed25519", names: "GenerateKey", instead: "take ed25519.NewKeyFromSeed(env.Secret(32))"},
	{pkg: "fmt", names: "Print Printf Println Scan Scanf Scanln", instead: insteadOfLog},
	{pkg: "log", names: "*", instead: insteadOfLog},
	{pkg: "log/slog", names: "*", instead: insteadOfLog},
	{pkg: "io", names: "Pipe", instead: "use rt.Queue: a pipe waits on a lock outside the Env"},
	{
		pkg: "net/http",
		names: "Client DefaultClient Get Head Post PostForm Transport DefaultTransport " +
			"Server Serve ServeTLS ListenAndServe ListenAndServeTLS " +
			"TimeoutHandler DefaultServeMux Handle HandleFunc",
		instead: insteadOfServer,
	},
	{
		pkg:     "net/http",
		names:   "ServeContent ServeFile ServeFileFS FileServer FileServerFS Dir",
		instead: "it starts a goroutine and draws a boundary for several ranges; write the ranges yourself",
	},
	{
		pkg: "net/http",
		names: "Request.ParseMultipartForm Request.FormValue Request.FormFile " +
			"Request.PostFormValue",
		instead: insteadOfForm,
	},
	{pkg: "net/http/httputil", names: "ReverseProxy NewSingleHostReverseProxy", instead: insteadOfServer},
	{
		pkg:     "net/http/httptest",
		names:   "Server NewServer NewTLSServer NewUnstartedServer",
		instead: insteadOfServer,
	},
	{
		pkg:     "mime",
		names:   "TypeByExtension ExtensionsByType AddExtensionType",
		instead: "it reads tables of the machine; keep a table of your own",
	},
	{
		pkg:     "mime/multipart",
		names:   "NewWriter",
		unless:  (*determinismChecker).setsMultipartBoundary,
		instead: "it draws a random boundary: call SetBoundary in the same function",
	},
	{pkg: "mime/multipart", names: "Reader.ReadForm", instead: insteadOfForm},
	{
		pkg:     "github.com/klauspost/compress/zstd",
		names:   "NewWriter NewReader",
		unless:  (*determinismChecker).isSingleThreadedZstd,
		instead: "it starts goroutines: give zstd.WithEncoderConcurrency(1) or WithDecoderConcurrency(1)",
	},
	{pkg: "maps", names: "Keys Values All", unless: (*determinismChecker).iteratorOrderIsUnused, instead: insteadOfMap},
	{
		pkg:     "maps",
		names:   "DeleteFunc",
		unless:  (*determinismChecker).hasPureDeletePredicate,
		instead: "its function runs in map order: give it a literal that only returns, without calls",
	},
	{
		pkg:     "reflect",
		names:   "Value.MapKeys",
		unless:  (*determinismChecker).resultIsSortedBeforeUse,
		instead: insteadOfMap,
	},
	{pkg: "reflect", names: "Value.MapRange Value.Seq Value.Seq2", instead: insteadOfMap},
	{
		pkg:     "reflect",
		names:   "Select MakeChan ChanOf Value.Send Value.Recv Value.TrySend Value.TryRecv",
		instead: insteadOfChan,
	},
}

var banOf = func() map[string]*forbiddenAPI {
	m := map[string]*forbiddenAPI{}
	for i := range bans {
		for _, n := range strings.Fields(bans[i].names) {
			m[bans[i].pkg+" "+n] = &bans[i]
		}
	}
	return m
}()

// lookupBan returns the ban on a name as returned by qualifiedName, or nil.
func lookupBan(pkg, name string) *forbiddenAPI {
	if name == "" {
		return nil
	}
	if b := banOf[pkg+" "+name]; b != nil {
		return b
	}
	b := banOf[pkg+" *"]
	if b == nil || strings.Contains(name, ".") || slices.Contains(strings.Fields(b.except), name) {
		return nil
	}
	return b
}

// isConvertedToUTC reports whether the call of the function id is followed directly by .UTC(), which removes
// its dependence on the machine's time zone.
func (c *determinismChecker) isConvertedToUTC(id *ast.Ident) bool {
	call := c.callOf(id)
	if call == nil {
		return false
	}
	sel, ok := c.parents[call].(*ast.SelectorExpr)
	return ok && sel.Sel.Name == "UTC"
}

// setsMultipartBoundary reports whether the function that creates a multipart writer at id later calls
// SetBoundary, which replaces the random boundary.
func (c *determinismChecker) setsMultipartBoundary(id *ast.Ident) bool {
	fn := c.enclosingFunc(id)
	if fn == nil {
		return false
	}
	set := false
	ast.Inspect(fn, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok && call.Pos() > id.Pos() {
			pkg, name := c.calleeName(call)
			set = set || (pkg == "mime/multipart" && name == "Writer.SetBoundary")
		}
		return true
	})
	return set
}

// isSingleThreadedZstd reports whether a call of zstd.NewWriter or NewReader has an option that sets the
// concurrency to the constant 1.
func (c *determinismChecker) isSingleThreadedZstd(id *ast.Ident) bool {
	call := c.callOf(id)
	if call == nil {
		return false
	}
	return slices.ContainsFunc(call.Args, func(a ast.Expr) bool {
		opt, ok := a.(*ast.CallExpr)
		if !ok || len(opt.Args) != 1 {
			return false
		}
		_, name := c.calleeName(opt)
		v := c.pass.TypesInfo.Types[opt.Args[0]].Value
		named := name == "WithEncoderConcurrency" || name == "WithDecoderConcurrency"
		return named && v != nil && v.String() == "1"
	})
}

// iteratorOrderIsUnused reports whether a call of maps.Keys or a similar iterator discards the map order
// immediately: the result is sorted, inserted into another map, or consumed by a loop that satisfies
// loopIgnoresMapOrder.
func (c *determinismChecker) iteratorOrderIsUnused(id *ast.Ident) bool {
	call := c.callOf(id)
	if call == nil {
		return false
	}
	switch p := c.parents[call].(type) {
	case *ast.RangeStmt:
		return p.X == call && c.loopIgnoresMapOrder(p)
	case *ast.CallExpr:
		pkg, name := c.calleeName(p)
		switch pkg + "." + name {
		case "slices.Sorted", "slices.SortedFunc", "slices.SortedStableFunc", "maps.Collect", "maps.Insert":
			return true
		case "slices.Collect", "slices.AppendSeq":
			return c.assignedThenSorted(p)
		}
	}
	return false
}

// resultIsSortedBeforeUse reports whether the result of calling id is assigned to a variable that is sorted
// before any other use.
func (c *determinismChecker) resultIsSortedBeforeUse(id *ast.Ident) bool {
	call := c.callOf(id)
	return call != nil && c.assignedThenSorted(call)
}

// hasPureDeletePredicate reports whether the predicate passed to maps.DeleteFunc is a literal with a single
// side-effect-free return statement, so that the map order cannot matter.
func (c *determinismChecker) hasPureDeletePredicate(id *ast.Ident) bool {
	call := c.callOf(id)
	if call == nil || len(call.Args) != 2 {
		return false
	}
	lit, ok := call.Args[1].(*ast.FuncLit)
	if !ok || len(lit.Body.List) != 1 {
		return false
	}
	ret, ok := lit.Body.List[0].(*ast.ReturnStmt)
	l := newMapOrderProver(c, nil)
	return ok && len(ret.Results) == 1 && l.isPure(ret.Results[0]) && !l.readsMaps
}
