package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"granary/core/lib/phrase"
	"granary/prod/textfile"
)

// FlagSetting is a configuration key and its unparsed value, given on the command line.
type FlagSetting struct {
	Key   string // section.key
	Value string
	Flag  string // the flag as the user typed it, for error messages; empty: --set
}

// Sources are the inputs of Load. The zero value yields the default configuration.
type Sources struct {
	// File is the path of the TOML file, empty for none.
	File string
	// Env is the environment as os.Environ returns it.
	Env []string
	// Flags are the settings on the command line. Later settings override earlier ones.
	Flags []FlagSetting
}

// Loaded is a configuration together with the origin of each value.
type Loaded struct {
	Config
	// File is the path of the file that was read, empty for none.
	File string
	// Ignored lists the GRANARY_ environment variables that match no configuration key.
	Ignored ValidationErrors
	// Init describes the store that granary server is asked to create, if any.
	Init   Init
	origin map[string]string // by key; absent for defaults
}

// ValidationError describes one problem in a configuration.
type ValidationError struct {
	Origin  string // file:line, or the name of a variable or flag
	Message string
}

// Error returns the origin and the message.
func (e ValidationError) Error() string { return e.Origin + ": " + e.Message }

// ValidationErrors lists all problems in a configuration, in the order of the sources.
type ValidationErrors []ValidationError

// Error returns one line per problem.
func (e ValidationErrors) Error() string {
	lines := make([]string, len(e))
	for i := range e {
		lines[i] = e[i].Error()
	}
	return strings.Join(lines, "\n")
}

// loader accumulates values and validation errors during Load.
type loader struct {
	out  *Loaded
	keys []keySpec
	errs ValidationErrors
}

// Load applies the sources on top of the defaults and validates the result.
//
// Errors: ValidationErrors with every problem found, or those of textfile.Read.
func Load(src Sources) (*Loaded, error) {
	l := &loader{out: &Loaded{Config: Default(), File: src.File, origin: map[string]string{}}}
	l.keys = l.out.keySpecs()
	if src.File != "" {
		raw, err := textfile.Read(src.File, textfile.DocumentMax)
		if err != nil {
			return nil, fmt.Errorf("read the configuration: %w", err)
		}
		l.loadFile(src.File, raw)
	}

	l.loadEnv(src.Env)
	l.loadInit(src.Env)
	for _, s := range src.Flags {
		where := cmp.Or(s.Flag, "--set "+s.Key)
		l.setFromText(where, s.Key, s.Value)
	}

	l.validateAll()
	l.resolvePaths()
	if len(l.errs) > 0 {
		return nil, l.errs
	}
	return l.out, nil
}

// FindDataDir returns the data directory that the sources name, whatever else is wrong with them. It returns "" if they
// name none, because the mistake may then be in that very setting.
func FindDataDir(src Sources) string {
	l := &loader{out: &Loaded{Config: Default(), File: src.File, origin: map[string]string{}}}
	l.keys = l.out.keySpecs()
	if raw, err := textfile.Read(src.File, textfile.DocumentMax); err == nil {
		l.loadFile(src.File, dropMalformedLines(raw))
	}
	l.loadEnv(src.Env)
	for _, s := range src.Flags {
		l.setFromText(s.Flag, s.Key, s.Value)
	}
	if l.out.Origin("data.dir") == "default" || l.out.Data.Dir == "" {
		return ""
	}
	return l.resolvePath("data.dir", l.out.Data.Dir)
}

// dropMalformedLines returns a valid TOML document with those lines of raw that are valid where they stand. That
// excludes values of several lines.
func dropMalformedLines(raw []byte) (kept []byte) {
	const linesMax = 2000 // each line is checked with all earlier ones
	lines := slices.Collect(bytes.Lines(raw))
	for _, line := range lines[:min(len(lines), linesMax)] {
		if longer := append(kept, line...); toml.Unmarshal(longer, new(map[string]any)) == nil {
			kept = longer
		}
	}
	return kept
}

// pathKeys maps each key whose value is a path to the keyword that it accepts instead of a path, if any.
var pathKeys = map[string]string{
	"data.dir":                 "",
	"data.block_dir":           "",
	"encryption.key_file":      "",
	"acme.ca_file":             "",
	"audit.file":               Syslog,
	"s3.tls_cert":              ACME,
	"s3.tls_key":               "",
	"web.tls_cert":             ACME,
	"web.tls_key":              "",
	"admin.tls_cert":           ACME,
	"admin.tls_key":            "",
	"mail.tls_cert":            ACME,
	"mail.tls_key":             "",
	"mail.relay_password_file": "",
}

// resolvePaths makes paths absolute, because init and join may save them to a file elsewhere, and a node records those
// of its disks. A path from the configuration file is relative to that file's directory.
func (l *loader) resolvePaths() {
	for _, k := range l.keys {
		if keyword, isPath := pathKeys[k.name]; isPath {
			if path := k.target.(*string); *path != "" && *path != keyword {
				*path = l.resolvePath(k.name, *path)
			}
		}
	}
	for i, text := range l.out.Data.Disks {
		if d, err := ParseBlockDisk(text); err == nil {
			l.out.Data.Disks[i] = l.resolvePath("data.disks", d.Path) + text[len(d.Path):]
		}
	}
}

// resolvePath resolves the path value of one key. The data directory may stay relative, because it is never saved to
// a file.
func (l *loader) resolvePath(key, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	if l.out.File != "" && strings.HasPrefix(l.out.origin[key], l.out.File+":") {
		path = filepath.Join(filepath.Dir(l.out.File), path)
	}
	if key == "data.dir" {
		return path
	}
	absolute, err := filepath.Abs(path)
	l.recordKeyError(key, err)
	return absolute
}

func (l *loader) addError(where, format string, args ...any) {
	l.errs = append(l.errs, ValidationError{Origin: where, Message: fmt.Sprintf(format, args...)})
}

// setFromText sets a key from an environment variable or flag, and records its origin.
func (l *loader) setFromText(where, name, value string) {
	l.setKey(where, name, func(k keySpec) error { return k.setFromText(value) })
}

// setKey calls set with the key of that name, and records its origin or an error.
func (l *loader) setKey(where, name string, set func(keySpec) error) {
	i := slices.IndexFunc(l.keys, func(k keySpec) bool { return k.name == name })
	if i < 0 {
		l.addError(where, "unknown key %.60q%s", name, l.suggestKey(name))
		return
	}
	if err := set(l.keys[i]); err != nil {
		l.addError(where, "%s: %v", name, err)
		return
	}
	l.out.origin[name] = where
}

// loadFile applies the settings in a TOML document.
func (l *loader) loadFile(path string, raw []byte) {
	values := map[string]any{}
	if err := toml.Unmarshal(raw, &values); err != nil {
		line := 1
		if at, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ = at.Position()
		}
		l.addError(fmt.Sprintf("%s:%d", path, line), "%s%s", strings.TrimPrefix(err.Error(), "toml: "),
			textfile.SyntaxHint(raw, line))
		return
	}

	for _, entry := range listTOMLKeys(raw) {
		l.setKey(fmt.Sprintf("%s:%d", path, entry.line), entry.name, func(k keySpec) error {
			section, _ := values[k.section()].(map[string]any)
			return k.setFromTOML(section[k.shortName()])
		})
	}
}

// tomlKeyLine is a key in a TOML document and its line number.
type tomlKeyLine struct {
	name string
	line int
}

// listTOMLKeys lists the keys of a valid TOML document, including those of inline tables. The header of an
// unknown table is listed as a key, so that it is reported.
func listTOMLKeys(raw []byte) []tomlKeyLine {
	var all []tomlKeyLine
	var p unstable.Parser
	p.Reset(raw)
	prefix := ""
	for p.NextExpression() {
		e := p.Expression()
		switch e.Kind {
		case unstable.Table, unstable.ArrayTable:
			name, line := dottedKey(&p, e.Key())
			prefix = name + "."
			known := slices.ContainsFunc(sections,
				func(s struct{ name, doc string }) bool { return s.name == name })
			if !known || e.Kind == unstable.ArrayTable {
				all = append(all, tomlKeyLine{name, line})
			}
		case unstable.KeyValue:
			all = appendTOMLKeys(all, &p, prefix, e)
		}
	}
	return all
}

func appendTOMLKeys(all []tomlKeyLine, p *unstable.Parser, prefix string, e *unstable.Node) []tomlKeyLine {
	name, line := dottedKey(p, e.Key())
	if e.Value().Kind != unstable.InlineTable {
		return append(all, tomlKeyLine{prefix + name, line})
	}
	before := len(all)
	for children := e.Value().Children(); children.Next(); {
		all = appendTOMLKeys(all, p, prefix+name+".", children.Node())
	}
	if len(all) == before {
		all = append(all, tomlKeyLine{prefix + name, line})
	}
	return all
}

// dottedKey joins the parts of a TOML key with dots and returns its line number.
func dottedKey(p *unstable.Parser, it unstable.Iterator) (name string, line int) {
	for it.Next() {
		n := it.Node()
		if name != "" {
			name += "."
		} else {
			line = p.Shape(n.Raw).Start.Line
		}
		name += string(n.Data)
	}
	return name, line
}

// reservedEnv lists the GRANARY_ variables that the CLI reads and that are not configuration keys.
var reservedEnv = append([]string{"GRANARY_CONFIG", "GRANARY_JOIN_TOKEN", "GRANARY_ADMIN_URL", "GRANARY_ADMIN_TOKEN",
	"GRANARY_PASSPHRASE", "GRANARY_BACKUP_DESTINATION", "GRANARY_BACKUP_FLAGS", "GRANARY_BACKUP_KEEP",
	"GRANARY_BACKUP_ALLOW_LOCAL", "GRANARY_BACKUP_KEEP_MONTHLY",
	"GRANARY_BACKUP_KEY", "GRANARY_BACKUP_REGION", "GRANARY_BACKUP_SECRET", "GRANARY_BACKUP_SESSION_TOKEN",
	"GRANARY_IMPORT_SESSION_TOKEN", ImageVariable}, initEnv...)

// ImageVariable is the environment variable that the container image sets, so that commands can adapt to a container.
const ImageVariable = "GRANARY_IN_CONTAINER"

// loadEnv applies the settings in environment variables. It skips the variables that Kubernetes sets for a
// service named granary.
func (l *loader) loadEnv(env []string) {
	env = slices.Sorted(slices.Values(env))
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		rest, ok := strings.CutPrefix(name, envPrefix)
		if !ok || slices.Contains(reservedEnv, name) || strings.HasPrefix(rest, "SERVICE_") ||
			rest == "PORT" || strings.HasPrefix(rest, "PORT_") {
			continue
		}
		i := slices.IndexFunc(l.keys, func(k keySpec) bool { return k.envName() == name })
		if i < 0 {
			l.out.Ignored = append(l.out.Ignored, ValidationError{name, "unknown variable" + l.suggestEnv(name)})
			continue
		}
		l.setFromText(name, l.keys[i].name, value)
	}
}

func (l *loader) suggestKey(name string) string {
	names := phrase.FormatEach(l.keys, func(k keySpec) string { return k.name })
	for _, s := range sections {
		if !strings.Contains(name, ".") {
			names = append(names, s.name)
		}
	}
	return suggestNearest(name, names)
}

func (l *loader) suggestEnv(name string) string {
	names := slices.Clone(reservedEnv)
	for _, k := range l.keys {
		names = append(names, k.envName())
	}
	return suggestNearest(name, names)
}

// suggestNearest returns ", did you mean …?" for the candidate with the smallest edit distance, or "" if no
// candidate is close.
func suggestNearest(name string, candidates []string) string {
	best, least := "", max(3, len(name)/2+1)
	for _, c := range candidates {
		// A very short candidate is within a few edits of any short name, without resembling it.
		if d := editDistance(name, c); d < min(least, len(c)) {
			best, least = c, d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf(", did you mean %s?", best)
}

// editDistance returns the Levenshtein distance between two strings.
func editDistance(a, b string) int {
	if len(a) > 80 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
