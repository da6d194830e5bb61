package main

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// model is a Promela model, NAME.pml with its parts NAME_*.pml, and the searches that NAME.searches lists.
type model struct {
	name     string
	files    map[string][]byte // by file name
	source   string            // the text of all files
	rules    []rule
	searches []search
}

// rule is a safety rule of a protocol. The model obeys it unless the macro of that name is 0.
type rule struct {
	name      string
	functions []string // the Go functions that implement it
	mutants   []string // the mutants that remove it from the Go code
}

// kind is the result that a search expects.
type kind string

const (
	kindClean kind = "clean" // with every rule, a complete search finds no violation
	kindBreak kind = "break" // without one rule, the search finds a violation
	kindIdle  kind = "idle"  // even without one rule, a complete search finds no violation
	// kindFails means that the search finds a violation even with every rule. It records a limit of a design.
	kindFails kind = "fails"
)

// expectsViolation reports whether a search of this kind must find a violation.
func (k kind) expectsViolation() bool { return k == kindBreak || k == kindFails }

// omitsRule reports whether a search of this kind switches off the rule that it is named after.
func (k kind) omitsRule() bool { return k == kindBreak || k == kindIdle }

// search is one run of the model checker.
type search struct {
	model  *model
	kind   kind
	large  bool
	name   string   // the name of the rule, if the kind omits one
	bounds []string // as NAME=VALUE
	off    []string // the rules that are switched off
}

func (s search) String() string { return s.model.name + "/" + s.name }

// defines returns the macro definitions that turn the model into this search, as NAME=VALUE.
func (s search) defines() []string {
	defines := slices.Clone(s.bounds)
	for _, name := range s.off {
		defines = append(defines, name+"=0")
	}
	return defines
}

var boundSyntax = regexp.MustCompile(`^(\w+)=\S+$`)

// setBound adds or replaces a bound, given as NAME=VALUE. The preprocessor would silently ignore a misspelled name.
func (s *search) setBound(bound string) error {
	match := boundSyntax.FindStringSubmatch(bound)
	if match == nil {
		return fmt.Errorf("the bound %q is not of the form NAME=VALUE", bound)
	}
	name := match[1]
	if !regexp.MustCompile(`\b` + name + `\b`).MatchString(s.model.source) {
		return fmt.Errorf("the model has no bound %s", name)
	}

	isReplaced := func(old string) bool { return strings.HasPrefix(old, name+"=") }
	s.bounds = append(slices.DeleteFunc(slices.Clone(s.bounds), isReplaced), bound)
	return nil
}

func (m *model) hasRule(name string) bool {
	return slices.ContainsFunc(m.rules, func(r rule) bool { return r.name == name })
}

// loadModels reads all models in dir.
func loadModels(dir fs.FS) (models []*model, err error) {
	files, err := fs.Glob(dir, "*.pml")
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		if strings.Contains(file, "_") {
			continue
		}
		m, err := loadModel(dir, strings.TrimSuffix(file, ".pml"))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		models = append(models, m)
	}
	return models, nil
}

func loadModel(dir fs.FS, name string) (*model, error) {
	m := &model{name: name, files: map[string][]byte{}}
	parts, err := fs.Glob(dir, name+"_*.pml")
	if err != nil {
		return nil, err
	}
	for _, file := range append([]string{name + ".pml"}, parts...) {
		text, err := fs.ReadFile(dir, file)
		if err != nil {
			return nil, err
		}
		m.files[file] = text
		m.source += string(text)
	}

	if err := m.parseRules(); err != nil {
		return nil, err
	}
	list, err := fs.ReadFile(dir, name+".searches")
	if err != nil {
		return nil, err
	}
	return m, m.parseSearches(string(list))
}

var (
	ruleComment = regexp.MustCompile(`(?s)/\* rule ([A-Z]\w*):(.*?)\*/`)
	ruleField   = regexp.MustCompile(`(?m)^\s*\* (function|mutant): (.*\S)`)
)

func (m *model) parseRules() error {
	var problems []error
	for _, comment := range ruleComment.FindAllStringSubmatch(m.source, -1) {
		r := rule{name: comment[1]}
		for _, field := range ruleField.FindAllStringSubmatch(comment[2], -1) {
			if field[1] == "function" {
				r.functions = append(r.functions, field[2])
			} else {
				r.mutants = append(r.mutants, field[2])
			}
		}

		if len(r.functions) == 0 || len(r.mutants) == 0 {
			problems = append(problems, fmt.Errorf("rule %s must name a function and a mutant", r.name))
		}
		if !strings.Contains(m.source, fmt.Sprintf("#ifndef %s\n#define %[1]s 1\n#endif", r.name)) {
			problems = append(problems, fmt.Errorf("rule %s has no switch that is on by default", r.name))
		}
		m.rules = append(m.rules, r)
	}
	return errors.Join(problems...)
}

func (m *model) parseSearches(list string) error {
	var problems []error
	for i, line := range strings.Split(list, "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		s, err := m.parseSearch(fields)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s.searches:%d: %w", m.name, i+1, err))
			continue
		}
		m.searches = append(m.searches, s)
	}
	return errors.Join(problems...)
}

func (m *model) parseSearch(fields []string) (search, error) {
	if len(fields) < 3 || !slices.Contains([]kind{kindClean, kindBreak, kindIdle, kindFails}, kind(fields[0])) ||
		(fields[1] != "small" && fields[1] != "large") {
		return search{}, errors.New("want clean|break|idle|fails small|large NAME [BOUND=VALUE ...]")
	}

	s := search{model: m, kind: kind(fields[0]), large: fields[1] == "large", name: fields[2]}
	if s.kind.omitsRule() {
		if !m.hasRule(s.name) {
			return search{}, fmt.Errorf("the model has no rule %s", s.name)
		}
		s.off = []string{s.name}
	}
	for _, bound := range fields[3:] {
		if err := s.setBound(bound); err != nil {
			return search{}, err
		}
	}
	return s, nil
}
