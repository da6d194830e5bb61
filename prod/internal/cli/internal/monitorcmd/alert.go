package monitorcmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/textfile"
)

// Alert holds the subcommands of granary alert.
type Alert struct {
	Add    alertAddCmd    `cmd:"" help:"Send alerts to ntfy, mail, Matrix or a webhook."`
	List   alertListCmd   `cmd:"" help:"List the alert destinations and their backlogs."`
	Test   alertTestCmd   `cmd:"" help:"Send a test message from this node."`
	Remove alertRemoveCmd `cmd:"" help:"Stop sending alerts to a destination."`
}

const noAlertDestinations = "no alert destinations; to add one: granary alert add NAME URL"

type alertAddCmd struct {
	Name string `arg:"" help:"Destination name. An existing destination gets the new URL."`
	URL  string `arg:"" name:"url" help:"URL of the receiver, or - to read it from standard input."`

	AllowHTTP bool `name:"allow-http" help:"Accept plain HTTP to a host that is not private."`
}

// Help returns the URL formats.
func (alertAddCmd) Help() string {
	return `URL formats:

  ntfy://HOST/TOPIC
  smtp://USER:PASSWORD@HOST:PORT/?from=ADDRESS&to=ADDRESS
  matrix://:TOKEN@HOST/?rooms=ROOM
  https://HOST/PATH`
}

// Run adds an alert destination.
func (c alertAddCmd) Run(a *app.App) error {
	if strings.ContainsAny(c.Name, ":/") { // a name appears in the audit log, and a URL must not
		return errors.New("the name comes first, and then the URL: granary alert add NAME URL")
	}
	if c.URL == "-" {
		raw, err := textfile.ReadFrom(a.In, "standard input", textfile.SecretMax)
		if err != nil {
			return fmt.Errorf("read the URL: %w", err)
		}
		c.URL = strings.TrimSpace(string(raw))
	}
	in := monitorapi.SetAlertDestinationRequest{URL: c.URL, AllowHTTP: c.AllowHTTP}
	return app.CallAndPrint(a, admin.SetAlertDestination.For(c.Name), in, func(d monitorapi.AlertDestination) {
		a.Printf("Alerts go to %s (%s), starting with the current warnings.\nNext: granary alert test %[1]s\n",
			d.Name, d.Service)
	})
}

type alertListCmd struct{}

// Run lists the alert destinations.
func (alertListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListAlertDestinations, nil, func(all []monitorapi.AlertDestination) {
		t := a.NewTable("NAME", "SERVICE", "PENDING", "LAST ERROR")
		for _, d := range all {
			pending := "0"
			if d.Pending > 0 {
				pending = fmt.Sprintf("%d, for %v", d.Pending, time.Duration(d.PendingSeconds)*time.Second)
			}
			t.AddRow(d.Name, d.Service, pending, d.Error)
		}
		t.Flush(noAlertDestinations)
	})
}

type alertTestCmd struct {
	Name string `arg:"" optional:"" help:"Destination name (default: all)."`
}

// alertTestResult is the --json output of granary alert test.
type alertTestResult struct {
	Delivered []string `json:"delivered"`
}

// Run sends a test message to one destination or to all, and fails if any does not accept it.
func (c alertTestCmd) Run(a *app.App) error {
	all := []monitorapi.AlertDestination{{Name: c.Name}}
	if c.Name == "" {
		if err := app.Call(a, admin.ListAlertDestinations, nil, &all); err != nil {
			return err
		}
		if len(all) == 0 {
			return errors.New(noAlertDestinations)
		}
	}

	var failures []error
	result := alertTestResult{Delivered: []string{}}
	for _, d := range all {
		if err := app.Call(a, admin.TestAlertDestination.For(d.Name), nil, nil); err != nil {
			failures = append(failures, err)
		} else {
			result.Delivered = append(result.Delivered, d.Name)
		}
	}

	return errors.Join(append(failures, a.PrintResult(result, func() {
		for _, name := range result.Delivered {
			a.Printf("%s accepted a test message\n", name)
		}
	}))...)
}

type alertRemoveCmd struct {
	Name string `arg:"" help:"Destination name."`
}

// Run removes an alert destination.
func (c alertRemoveCmd) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.RemoveAlertDestination.For(c.Name), nil, "removed alert destination %s\n",
		c.Name)
}
