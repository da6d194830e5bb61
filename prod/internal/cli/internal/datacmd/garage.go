package datacmd

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"

	"granary/core/api/admin/route"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/importer"
	prodoutbound "granary/prod/internal/network/outbound"
)

// garageAdminPort is the port of the admin API in Garage's documentation, which puts K2V on the next one.
const garageAdminPort = 3903

// prepareGarageMove imports Garage's keys and creates its buckets. It returns the tasks that fill them, and a report
// for each bucket that is left out.
func (imp Import) prepareGarageMove(a *app.App, i *importer.Importer, to *s3client.Bucket) ([]importer.BucketTask,
	[]importer.Report, error) {
	for _, address := range []string{imp.Source, imp.GarageAdmin, cmp.Or(imp.GarageK2V, imp.Source)} {
		if _, err := outbound.ParseURL(address); err != nil {
			return nil, nil, app.UsageError(fmt.Errorf("--garage-admin requires the URLs of Garage's APIs: %w", err))
		}
	}
	if err := route.CheckTransport(imp.GarageAdmin, imp.AllowHTTP); err != nil { // it returns every secret
		return nil, nil, app.UsageError(err)
	}
	token := a.Getenv("GARAGE_ADMIN_TOKEN")
	if token == "" {
		return nil, nil, app.UsageError(errors.New("--garage-admin requires an admin token in GARAGE_ADMIN_TOKEN"))
	}
	cluster, err := a.NewAdminClient()
	if err != nil {
		return nil, nil, err
	}

	client := prodoutbound.NewHTTPClient()
	move := &importer.GarageMove{
		Garage:  importer.GarageAdminClient{HTTP: client, URL: imp.GarageAdmin, Token: token},
		From:    s3client.Bucket{Env: to.Env, HTTP: client, Endpoint: imp.Source, Region: imp.Region},
		FromK2V: cmp.Or(imp.GarageK2V, defaultGarageK2V(imp.GarageAdmin)),
		Cluster: cluster,
		To:      *to,
		ToK2V:   a.Getenv("K2V_ENDPOINT"),
		Buckets: imp.Buckets,
		Key:     imp.Key,
		Owner:   imp.Owner,
		Log:     func(line string) { fmt.Fprintln(a.Err, app.EscapeTerminalLine(line)) },
	}
	move.From.Traits = new(s3client.Traits)
	tasks, leftOut, err := move.Prepare(a.Ctx, i)
	if errors.Is(err, importer.ErrBucketArgument) {
		err = app.UsageError(err)
	}
	return tasks, leftOut, err
}

// defaultGarageK2V returns the usual address of Garage's K2V API, given the valid URL of its admin API.
func defaultGarageK2V(adminURL string) string {
	u, _ := url.Parse(adminURL)
	port, _ := strconv.Atoi(u.Port())
	return u.Scheme + "://" + net.JoinHostPort(u.Hostname(), strconv.Itoa(cmp.Or(port, garageAdminPort)+1))
}
