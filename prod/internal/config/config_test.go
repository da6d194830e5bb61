package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"granary/prod/textfile"
)

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "granary.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestValidationErrors covers every kind of validation error, and checks that all errors of a source are
// reported at once.
func TestValidationErrors(t *testing.T) {
	for _, c := range []struct {
		name, file string
		env        []string
		flags      []FlagSetting
		want       []string // FILE stands for the path
	}{
		{name: "syntax", file: "[s3]\nlisten = \n", want: []string{"FILE:2: "}},
		{
			name: "unknown keys",
			file: "[s3]\nlisten = \"127.0.0.1:1\"\nregoin = \"x\"\n\n[lgo]\nlevel = " +
				"\"info\"\n",
			want: []string{
				"FILE:3: unknown key \"s3.regoin\", did you mean s3.region?",
				"FILE:5: unknown key \"lgo\", did you mean log?",
				"FILE:6: unknown key \"lgo.level\", did you mean log.level?",
			},
		},
		{
			name: "inline and dotted",
			file: "s3 = { lisen = \"x\" }\nlog.levle = \"info\"\nnothinglikeit = " +
				"1\n",
			want: []string{
				"FILE:1: unknown key \"s3.lisen\", did you mean s3.listen?",
				"FILE:2: unknown key \"log.levle\", did you mean log.level?",
				"FILE:3: unknown key \"nothinglikeit\"",
			},
		},
		{
			name: "types",
			file: "[s3]\nlisten = 3900\ndomains = \"a\"\nmax_connections = " +
				"\"many\"\nidle_timeout = \"soon\"\n" +
				"[metadata]\nfsync = \"yes\"\n[node]\ncapacity = \"1X\"\n",
			want: []string{
				"FILE:2: s3.listen: 3900: expected a quoted string",
				"FILE:3: s3.domains: \"a\": expected a list of strings",
				"FILE:4: s3.max_connections: \"many\": expected an integer",
				"FILE:5: s3.idle_timeout: \"soon\": expected a duration such as 90d, 12h or 30s",
				"FILE:7: metadata.fsync: \"yes\": expected true or false",
				"FILE:9: node.capacity: size \"1X\": unknown unit \"X\"; expected a number of bytes or a size " +
					"such as 500G, 1.5T, 64Mi",
			},
		},
		{
			name: "bounds",
			file: "[s3]\nmax_header_size = 1\nregion = \"EU\"\nstall_timeout = " +
				"\"1ns\"\nmax_connections = 1\n" +
				"listen = \"here\"\ndomains = [\"a:1\"]\ntls_cert = \"x\"\n[log]\nlevel = \"loud\"\nformat = " +
				"\"xml\"\n",
			want: []string{
				"FILE:6: s3.listen: \"here\": expected host:port",
				"FILE:3: s3.region: \"EU\": must contain only lowercase letters, digits and hyphens",
				"FILE:7: s3.domains: \"a:1\": expected a domain name without a port",
				"FILE:8: s3.tls_cert: requires s3.tls_key",
				"FILE:2: s3.max_header_size: 1: must be between 8Ki and 1Mi",
				"FILE:4: s3.stall_timeout: 1ns: must be between 100ms and 1h",
				"FILE:5: s3.max_connections: 1: must be between 16 and 1048576",
				"FILE:10: log.level: \"loud\": must be one of debug, info, warn, error",
				"FILE:11: log.format: \"xml\": must be one of text, json",
			},
		},
		{
			name: "object lock delay",
			file: "[admin]\nobject_lock_delay = \"0s\"\n",
			want: []string{
				"FILE:2: admin.object_lock_delay: 0s: must be between 1s and 8760h0m0s",
			},
		},
		{
			name: "jobs",
			file: "[jobs]\nspeed_limits = ['alarm=1M','scrub=50','trim','gc=1M','gc=2M']\n",
			want: []string{
				`FILE:2: jobs.speed_limits: "alarm=1M": expected NAME=RATE for one of the jobs ` +
					`gc, replication, resync, scrub, trim`,
				`FILE:2: jobs.speed_limits: "scrub=50": expected a rate of at least 1K, ` +
					`such as 50M or 20Mbit/s, or unlimited`,
				`FILE:2: jobs.speed_limits: "trim": expected a rate of at least 1K, ` +
					`such as 50M or 20Mbit/s, or unlimited`,
				`FILE:2: jobs.speed_limits: "gc=2M": the job is listed twice`,
			},
		},
		{
			name: "gc",
			file: "[gc]\nmax_request_duration = \"1s\"\n",
			want: []string{
				"FILE:2: gc.max_request_duration: 1s: must be between 1m0s and 720h0m0s",
			},
		},
		{
			name: "lifecycle day",
			file: "[dev]\nlifecycle_day = \"1500ms\"\n",
			want: []string{
				"FILE:2: dev.lifecycle_day: 1.5s: must be whole seconds between 1s and 24h",
			},
		},
		{
			name: "console beside objects",
			env: []string{"GRANARY_ADMIN_CONSOLE_URL=https://a.example",
				"GRANARY_ADMIN_S3_URL=https://a.example:443"},
			want: []string{
				"GRANARY_ADMIN_CONSOLE_URL: admin.console_url: https://a.example is also admin.s3_url; the console " +
					"needs its own host name or port, at which no objects are served",
			},
		},
		{
			name: "admin beyond loopback",
			env:  []string{"GRANARY_ADMIN_LISTEN=0.0.0.0:3902"},
			want: []string{
				"GRANARY_ADMIN_LISTEN: admin.listen: 0.0.0.0:3902 is not a loopback address and requires " +
					"admin.tls_cert and admin.tls_key, your reverse proxy in s3.trusted_proxies, " +
					"or admin.allow_http = true",
			},
		},
		{
			name: "plain HTTP beyond loopback",
			env: []string{"GRANARY_S3_LISTEN=0.0.0.0:3900",
				"GRANARY_K2V_LISTEN=127.0.0.1:3904", "GRANARY_WEB_LISTEN=:80"},
			want: []string{
				"GRANARY_S3_LISTEN: s3.listen: 0.0.0.0:3900 is not a loopback address, and plain HTTP can be read " +
					"by anyone on the network path: set s3.tls_cert, list your reverse proxy in " +
					"s3.trusted_proxies, or set s3.allow_http = true (--allow-http)",
				"GRANARY_WEB_LISTEN: web.listen: :80 is not a loopback address, and plain HTTP can be read by " +
					"anyone on the network path: set web.tls_cert, list your reverse proxy in " +
					"s3.trusted_proxies, or set s3.allow_http = true (--allow-http)",
			},
		},
		{
			name: "proxies",
			env:  []string{"GRANARY_S3_TRUSTED_PROXIES=10.0.0.1,nginx,0.0.0.0/0"},
			want: []string{
				"GRANARY_S3_TRUSTED_PROXIES: s3.trusted_proxies: \"nginx\": expected an IP address or network " +
					"of proxies, such as 10.0.0.0/24",
				"\"0.0.0.0/0\": expected an IP address or network of proxies, such as 10.0.0.0/24",
			},
		},
		{
			name: "environment",
			env:  []string{"GRANARY_METADATA_FSYNC=maybe"},
			want: []string{
				"GRANARY_METADATA_FSYNC: metadata.fsync: \"maybe\": expected true or false",
			},
		},
		{
			name:  "flags",
			flags: []FlagSetting{{"s3.lissen", "x", ""}, {"node.capacity", "-1", "--capacity"}},
			want: []string{
				"--set s3.lissen: unknown key \"s3.lissen\", did you mean s3.listen?",
				"--capacity: node.capacity: size \"-1\": not a number; expected a number of bytes or a size " +
					"such as 500G, 1.5T, 64Mi",
			},
		},
		{
			name:  "advertise",
			flags: []FlagSetting{{"peers.advertise", "0.0.0.0:3901", "--advertise"}},
			want: []string{
				"--advertise: peers.advertise: \"0.0.0.0:3901\": must be an address that other nodes can connect to",
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			src := Sources{Env: c.env, Flags: c.flags}
			if c.file != "" {
				src.File = write(t, c.file)
			}
			_, err := Load(src)
			var faults ValidationErrors
			if !errors.As(err, &faults) {
				t.Fatalf("Load: %v, want faults", err)
			}
			text := err.Error()
			if src.File != "" {
				text = strings.ReplaceAll(text, src.File, "FILE")
			}
			got := strings.Split(text, "\n")
			if c.name == "syntax" {
				got[0] = got[0][:len("FILE:2: ")] // what follows is the library's
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Errorf("faults (-want +got):\n%s", d)
			}
		})
	}
}

// TestPlainHTTP checks that a non-loopback listener without TLS is accepted with s3.allow_http or trusted
// proxies.
func TestPlainHTTP(t *testing.T) {
	for _, ask := range []string{"GRANARY_S3_ALLOW_HTTP=true", "GRANARY_S3_TLS_CERT=acme",
		"GRANARY_S3_TRUSTED_PROXIES=10.0.0.1,2001:db8::/64"} {
		_, err := Load(Sources{Env: []string{"GRANARY_S3_LISTEN=:3900", "GRANARY_K2V_LISTEN=:3904", ask,
			"GRANARY_ACME_EMAIL=a@example.org"}})
		if err != nil {
			t.Errorf("%s: %v", ask, err)
		}
	}
}

// TestSourcePrecedence checks that flags override the environment, which overrides the file.
func TestSourcePrecedence(t *testing.T) {
	file := write(t, "[s3]\nlisten = \"127.0.0.1:1\"\nregion = \"a\"\nidle_timeout = "+
		"\"5m\"\n[data]\ndir = \"here\"\n")
	got, err := Load(Sources{
		File:  file,
		Env:   []string{"GRANARY_S3_REGION=b", "GRANARY_S3_LISTEN=127.0.0.1:2", "HOME=/"},
		Flags: []FlagSetting{{"s3.listen", "127.0.0.1:3", "--s3-listen"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := Default()
	want.S3.Listen = "127.0.0.1:3"
	want.S3.Region = "b"
	want.S3.IdleTimeout = 5 * time.Minute
	want.Data.Dir = filepath.Join(filepath.Dir(file), "here")
	if d := cmp.Diff(want, got.Config); d != "" {
		t.Errorf("Load (-want +got):\n%s", d)
	}
	shown := regexp.MustCompile(` +# `).ReplaceAllString(strings.ReplaceAll(got.FormatWithOrigins(), file, "FILE"),
		" # ")
	for _, line := range []string{`listen = "127.0.0.1:3" # --s3-listen`, `region = "b" # GRANARY_S3_REGION`,
		`idle_timeout = "5m" # FILE:4`, `format = "text"`} {
		if !strings.Contains(shown, line+"\n") {
			t.Errorf("Show lacks %q:\n%s", line, shown)
		}
	}
}

// TestExample shows that the example names every key, and that its values are the defaults.
func TestExample(t *testing.T) {
	text := regexp.MustCompile(`(?m)^#([a-z])`).ReplaceAllString(ExampleTOML(), "$1")
	got, err := Load(Sources{File: write(t, text)})
	if err != nil {
		t.Fatal(err)
	}
	want := Default()
	want.Data.Dir = filepath.Join(filepath.Dir(got.File), DefaultDir)
	got.Config.S3.Domains = nil // an empty list
	if d := cmp.Diff(want, got.Config); d != "" {
		t.Errorf("the example (-want +got):\n%s", d)
	}
	for _, v := range got.Values() {
		if v.Origin == "default" {
			t.Errorf("the example lacks %s", v.Key)
		}
	}
}

// TestEveryFieldHasAKey fails for a field of Config that cannot be set.
func TestEveryFieldHasAKey(t *testing.T) {
	var c Config
	known := map[uintptr]bool{}
	for _, k := range c.keySpecs() {
		known[reflect.ValueOf(k.target).Pointer()] = true
	}
	v := reflect.ValueOf(&c).Elem()
	for i := range v.NumField() {
		for j := range v.Field(i).NumField() {
			if !known[v.Field(i).Field(j).Addr().Pointer()] {
				t.Errorf("%s.%s has no key", v.Type().Field(i).Name, v.Field(i).Type().Field(j).Name)
			}
		}
	}
}

// TestOverridesRoundTrip checks that the output of OverridesTOML loads as the same configuration.
func TestOverridesRoundTrip(t *testing.T) {
	first, err := Load(Sources{Flags: []FlagSetting{{"peers.advertise", "a.example", "--advertise"},
		{"node.capacity", "1.5T", ""}, {"s3.domains", "s3.example, s4.example", ""},
		{"data.dir", "/x", "--data"}, {"encryption.key_file", "key", ""}, {"data.disks", "a=1T", ""}}})
	if err != nil {
		t.Fatal(err)
	}
	second, err := Load(Sources{File: write(t, first.OverridesTOML("data.dir"))})
	if err != nil {
		t.Fatal(err)
	}
	second.Data.Dir = first.Data.Dir
	if d := cmp.Diff(first.Config, second.Config); d != "" {
		t.Errorf("Chosen (-want +got):\n%s", d)
	}
	if got := second.Peers.Advertise; got != "a.example:3901" {
		t.Errorf("advertised address %q", got)
	}
}

func TestPeerListen(t *testing.T) {
	for _, c := range []struct{ listen, advertise, want string }{
		{listen: "", advertise: "", want: "127.0.0.1:3901"},
		{listen: "", advertise: "a.example:4000", want: ":4000"},
		{listen: "1.2.3.4:5", advertise: "a:6", want: "1.2.3.4:5"},
		{listen: "", advertise: "127.0.0.1:4000", want: "127.0.0.1:4000"},
	} {
		got := Config{Peers: Peers{Listen: c.listen, Advertise: c.advertise}}.PeerListenAddr()
		if got != c.want {
			t.Errorf("PeerListen(%q, %q) = %q, want %q", c.listen, c.advertise, got, c.want)
		}
	}
}

func TestSize(t *testing.T) {
	for text, want := range map[string]Size{
		"0":     0,
		"17":    17,
		"1K":    1000,
		"1Ki":   1024,
		"500G":  5e11,
		"1.5T":  15e11,
		"2TiB":  2 << 40,
		"1 T":   1e12,
		"0.5Mi": 1 << 19,
		"1t":    1e12,
		"7B":    7,
	} {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "T", "-1", "1.5", "1.", "10E", "1e3", "99999999999T", "1.2345678T",
		"0x10", "B"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d, want an error", text, got)
		}
	}
}

// TestAmbiguousRates checks that a rate is refused if it could be meant in bits or in bytes.
func TestAmbiguousRates(t *testing.T) {
	for _, text := range []string{"20Mb", "20 mb/s", "20MBbit/s"} {
		if got, err := ParseRate(text); err == nil {
			t.Errorf("ParseRate(%q) = %d, want an error", text, got)
		}
	}
}

func TestRatesAndDurationsAsTyped(t *testing.T) {
	for text, want := range map[string]Rate{
		"20M":        20e6,
		"20M/s":      20e6,
		"20 MB/sec":  20e6,
		"20MBps":     20e6,
		"1MiB/s":     1 << 20,
		"20Mbit":     25e5,
		"20 mbit/s":  25e5,
		"20Mbps":     25e5,
		"20 MBits/s": 25e5,
		"1.5Gbit/s":  1875e5,
	} {
		flags := []FlagSetting{{"s3.byte_rate", text, "--set"}, {"mail.keep_deleted", "2 weeks", "--set"}}
		loaded, err := Load(Sources{Flags: flags})
		if err != nil {
			t.Errorf("%q: %v", text, err)
		} else if loaded.S3.ByteRate != want || loaded.Mail.KeepDeleted.Hours() != 14*24 {
			t.Errorf("%q is %d, want %d; two weeks are %v", text, loaded.S3.ByteRate, want, loaded.Mail.KeepDeleted)
		}
	}
}

// TestSizeRoundTrip checks that ParseSize inverts Size.String.
func TestSizeRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := Size(rapid.Int64Range(0, 1<<62).Draw(t, "size"))
		if got, err := ParseSize(want.String()); err != nil || got != want {
			t.Fatalf("%d, written %q, is read as %d, %v", want, want, got, err)
		}
	})
}

//fuzz:others
func FuzzFile(f *testing.F) {
	f.Add("[s3]\nlisten = \"a\"\n")
	f.Add("s3 = { a = 1, b = { c = 2 } }\n[[x]]\ny = 1\n")
	f.Add(ExampleTOML())
	path := filepath.Join(f.TempDir(), "granary.toml")
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		loaded, err := Load(Sources{File: path})
		var faults ValidationErrors
		if err != nil && !errors.As(err, &faults) && !errors.Is(err, textfile.ErrTooLarge) &&
			!errors.Is(err, textfile.ErrNotText) {
			t.Fatal(err)
		}
		if err == nil {
			loaded.FormatWithOrigins()
		}
	})
}

//fuzz:others
func FuzzSize(f *testing.F) {
	f.Add("1.5T")
	f.Fuzz(func(t *testing.T, text string) {
		if size, err := ParseSize(text); err == nil && size < 0 {
			t.Fatalf("ParseSize(%q) = %d", text, size)
		}
	})
}

func TestDomainsMayBeginWithDot(t *testing.T) {
	loaded, err := Load(Sources{Flags: []FlagSetting{{Key: "s3.domains", Value: ".s3.example.org"},
		{Key: "web.domains", Value: ".web.example.org"}}})
	if err != nil || fmt.Sprint(loaded.S3.Domains, loaded.Web.Domains) != "[s3.example.org] [web.example.org]" {
		t.Errorf("got %v, %v", loaded, err)
	}
}

// TestListSyntaxInFlags checks that a list on the command line may use TOML array syntax.
func TestListSyntaxInFlags(t *testing.T) {
	for text, want := range map[string]string{"a, b": "[a b]", `["a", "b"]`: "[a b]", "[]": "[]", "": "[]"} {
		loaded, err := Load(Sources{Flags: []FlagSetting{{Key: "s3.domains", Value: text}}})
		if err != nil || fmt.Sprint(loaded.S3.Domains) != want {
			t.Errorf("%s: %v, %v", text, loaded, err)
		}
	}
	_, err := Load(Sources{Flags: []FlagSetting{{Key: "s3.domains", Value: "[a, b]"}}})
	if err == nil || !strings.Contains(err.Error(), `expected a list such as a,b or ["a", "b"]`) {
		t.Errorf("without quotes: %v", err)
	}
}

// TestUnknownVariablesAreIgnored checks that an unknown GRANARY_ variable is not an error, since it may
// belong to another program.
func TestUnknownVariablesAreIgnored(t *testing.T) {
	loaded, err := Load(Sources{Env: []string{"GRANARY_S3_LISTN=x", "GRANARY_SERVICE_HOST=1.2.3.4",
		"GRANARY_PORT_80_TCP=x"}})
	if err != nil {
		t.Fatal(err)
	}
	want := "GRANARY_S3_LISTN: unknown variable, did you mean GRANARY_S3_LISTEN?"
	if loaded.Ignored.Error() != want {
		t.Errorf("%v, want %s", loaded.Ignored, want)
	}
}
