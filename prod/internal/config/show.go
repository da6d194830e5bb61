package config

import (
	"fmt"
	"slices"
	"strings"

	"granary/prod/textfile"
)

// ExampleTOML returns a configuration file with every key, its comment and its default, commented out.
func ExampleTOML() string {
	var b strings.Builder
	b.WriteString("# Configuration of a granary node. Every key is optional; the values shown are the " +
		"defaults.\n# A key can also be set with the variable GRANARY_SECTION_KEY or with --set " +
		"section.key=value.\n# Paths are relative to this file.\n")
	c := Default()
	keys := c.keySpecs()
	for _, s := range sections {
		fmt.Fprintf(&b, "\n# %s\n[%s]\n", s.doc, s.name)
		for _, k := range keys {
			if k.section() != s.name {
				continue
			}
			for _, line := range strings.Split(k.doc, "\n") {
				fmt.Fprintf(&b, "# %s\n", line)
			}
			fmt.Fprintf(&b, "#%s = %s\n", k.shortName(), k.formatTOML())
		}
	}
	return b.String()
}

// EffectiveValue is the effective value of a configuration key, and its origin.
type EffectiveValue struct {
	Key    string `json:"key"`
	Value  string `json:"value"` // in TOML syntax
	Origin string `json:"origin"`
}

// Values returns the effective values of all keys, in the order of the example file.
func (l *Loaded) Values() []EffectiveValue {
	var values []EffectiveValue
	for _, k := range l.keySpecs() {
		values = append(values, EffectiveValue{Key: k.name, Value: k.formatTOML(), Origin: l.Origin(k.name)})
	}
	return values
}

// FormatWithOrigins formats the configuration as a TOML file, with the origin of each non-default value as a comment.
func (l *Loaded) FormatWithOrigins() string { return formatValues(l.Values(), true) }

// OverridesTOML returns a TOML file with all explicitly set values, except the keys in omit. Loading that
// file reproduces the configuration.
func (l *Loaded) OverridesTOML(omit ...string) string {
	isOmitted := func(v EffectiveValue) bool { return v.Origin == "default" || slices.Contains(omit, v.Key) }
	return formatValues(slices.DeleteFunc(l.Values(), isOmitted), false)
}

// formatValues returns a TOML file. The values of each section must be adjacent.
func formatValues(values []EffectiveValue, withOrigins bool) string {
	var b strings.Builder
	section := ""
	for _, v := range values {
		head, short, _ := strings.Cut(v.Key, ".")
		if head != section {
			if section != "" {
				b.WriteByte('\n')
			}
			fmt.Fprintf(&b, "[%s]\n", head)
			section = head
		}
		line := short + " = " + v.Value
		if withOrigins && v.Origin != "default" {
			line = fmt.Sprintf("%-40s # %s", line, v.Origin)
		}
		b.WriteString(line + "\n")
	}
	return b.String()
}

// Origin returns the source of a key's value: file:line, a variable name, a flag, or "default".
func (l *Loaded) Origin(key string) string {
	if at, ok := l.origin[key]; ok {
		return at
	}
	return "default"
}

// ReadFileSettings returns the values that a configuration file sets, by key and in the format of
// EffectiveValue.Value. It skips whatever it cannot read, which Load reports.
func ReadFileSettings(path string) map[string]string {
	l := &loader{out: &Loaded{Config: Default(), File: path, origin: map[string]string{}}}
	l.keys = l.out.keySpecs()
	if raw, err := textfile.Read(path, textfile.DocumentMax); err == nil {
		l.loadFile(path, raw)
	}
	l.validateAll() // also normalizes values
	l.resolvePaths()
	settings := map[string]string{}
	for _, v := range l.out.Values() {
		if v.Origin != "default" {
			settings[v.Key] = v.Value
		}
	}
	return settings
}
