package bucketcmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/lib/phrase"
	"granary/core/s3/cors"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/textfile"
)

// CORSRuleSpec is a CORS rule in a manifest. Fields that are not specified get defaults that suit most web pages.
type CORSRuleSpec struct {
	Origins []string      `toml:"origins"`
	Methods []string      `toml:"methods"`
	Headers *[]string     `toml:"headers"`
	Expose  *[]string     `toml:"expose"`
	MaxAge  *app.Duration `toml:"max_age"`
}

// ToRule converts the specification to a CORS rule.
func (s CORSRuleSpec) ToRule() cors.Rule {
	r := cors.Rule{
		Origins: s.Origins,
		Methods: phrase.FormatEach(s.Methods, strings.ToUpper),
		Headers: *cmp.Or(s.Headers, &[]string{"*"}),
		Expose:  *cmp.Or(s.Expose, &[]string{"ETag"}),
	}
	if len(r.Methods) == 0 {
		r.Methods = []string{"GET", "HEAD"}
	}
	if s.MaxAge != nil {
		r.MaxAge = new(int32(min(s.MaxAge.Seconds(), math.MaxInt32)))
	}
	return r
}

type bucketCORSCmd struct {
	Name    string   `arg:"" help:"Bucket name."`
	Allow   []string `xor:"change" placeholder:"ORIGIN" help:"Add a rule for origins such as https://example.org."`
	Methods []string `placeholder:"METHOD" help:"Methods of that rule (default: GET,HEAD)."`
	Remove  string   `xor:"change" placeholder:"ORIGIN" help:"Remove an origin from all rules."`
	Set     string   `xor:"change" placeholder:"FILE" help:"Replace all rules from a put-bucket-cors JSON file."`
	Delete  bool     `xor:"change" help:"Delete all rules."`
}

// Run shows or changes a bucket's CORS rules.
func (c bucketCORSCmd) Run(a *app.App) error {
	var b bucketapi.Bucket
	var err error
	switch {
	case len(c.Allow) > 0:
		rule := CORSRuleSpec{Origins: c.Allow, Methods: c.Methods}.ToRule()
		err = app.Call(a, admin.PutCORSRule.For(c.Name), rule, &b)
	case len(c.Methods) > 0:
		err = app.UsageError(errors.New("--methods requires --allow"))
	case c.Remove != "":
		err = app.Call(a, admin.RemoveCORSOrigin.For(c.Name), bucketapi.RemoveCORSOriginRequest{Origin: c.Remove}, &b)
	case c.Set != "":
		var rules bucketapi.CORS
		if rules, err = readCORSFile(c.Set); err != nil {
			return app.ConfigError(err)
		}
		err = app.Call(a, admin.SetCORS.For(c.Name), rules, &b)
	case c.Delete:
		err = app.Call(a, admin.SetCORS.For(c.Name), bucketapi.CORS{}, &b)
	default:
		err = app.Call(a, admin.GetBucket.For(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}
	return a.PrintResult(b.CORS, func() { printCORSRules(a, b) })
}

func readCORSFile(path string) (rules bucketapi.CORS, err error) {
	text, err := textfile.Read(path, textfile.DocumentMax)
	if err != nil {
		return rules, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err = d.Decode(&rules); err == nil && d.More() {
		err = errors.New("unexpected data after the document")
	} else if err == nil {
		err = rules.Rules.Check()
	}
	if err != nil {
		return rules, fmt.Errorf("file %s: %w", path, err)
	}
	return rules, nil
}

// printCORSRules prints a bucket's CORS rules as a table.
func printCORSRules(a *app.App, b bucketapi.Bucket) {
	t := a.NewTable("ORIGINS", "METHODS", "HEADERS", "EXPOSED", "MAX AGE (S)")
	for _, r := range b.Rules {
		age := "-"
		if r.MaxAge != nil {
			age = strconv.Itoa(int(*r.MaxAge))
		}
		t.AddRow(display.JoinOrDash(r.Origins), display.JoinOrDash(r.Methods), display.JoinOrDash(r.Headers),
			display.JoinOrDash(r.Expose), age)
	}
	t.Flush("no CORS rules: cross-origin requests are not allowed; see granary bucket cors --help")
}
