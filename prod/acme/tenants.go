package acme

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/caddyserver/certmagic"

	"granary/core/lib/limit"
)

const (
	// namesWindow is the period for which an authority limits the new certificates of a domain.
	namesWindow = 7 * 24 * time.Hour
	// namesFile lists the tenants' names that were first ordered within namesWindow.
	namesFile = "tenant-names.json"
	// A node places tenantOrdersMax orders at once for one tenant, and then one in each orderCost. All
	// tenants together get twice as many.
	tenantOrdersMax = 20
)

// tenantLimits keeps tenants, who can invent any number of names, from using up the authority's limits. The
// operator's own names are not counted. Safe for concurrent use.
//
// Source: Let's Encrypt allows 50 new certificates a week for a domain, and 300 orders in three hours for an
// account.
type tenantLimits struct {
	Options
	orders *limit.Limiter // in seconds
}

// orderedName is an entry of namesFile.
type orderedName struct {
	Name   string    `json:"name"`
	Tenant string    `json:"tenant"`
	Time   time.Time `json:"time"`
}

func newTenantLimits(o Options) *tenantLimits {
	return &tenantLimits{Options: o, orders: limit.NewLimiter(o.Env, 1, tenantOrdersMax*orderCost)}
}

// admitOrder counts an order, or returns why it must not be placed.
func (l *tenantLimits) admitOrder(ctx context.Context, files certmagic.Storage, name string,
	renewal bool) error {
	tenant, err := l.Allow(ctx, name)
	if err != nil || tenant == "" {
		return err
	}
	cost := int(orderCost.Seconds())
	wait, ok := l.orders.Reserve("tenant "+tenant, cost, 0)
	if ok && !renewal {
		if err := l.recordName(ctx, files, name, tenant); err != nil {
			return err
		}
	}
	if ok {
		wait, ok = l.orders.Reserve("all tenants", cost/2, 0)
	}
	if !ok {
		return fmt.Errorf("%s: too many certificates were ordered for tenants; the next order for key %s is "+
			"possible in %v", name, tenant, wait.Round(time.Second))
	}
	return nil
}

// recordName adds a name to the cluster's list, unless it is there. It fails if the list is full, or if the
// tenant has half of its places.
func (l *tenantLimits) recordName(ctx context.Context, files certmagic.Storage, name, tenant string) error {
	if err := files.Lock(ctx, namesFile); err != nil {
		return err
	}
	defer files.Unlock(ctx, namesFile)
	var names []orderedName
	raw, err := files.Load(ctx, namesFile)
	if err == nil {
		err = json.Unmarshal(raw, &names)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", namesFile, err)
	}
	now, own := l.Env.Wall(), 0
	names = slices.DeleteFunc(names, func(n orderedName) bool { return now.Sub(n.Time) >= namesWindow })
	for _, n := range names {
		if n.Name == name {
			return nil
		}
		if n.Tenant == tenant {
			own++
		}
	}
	if len(names) >= l.TenantNamesMax || 2*own >= l.TenantNamesMax {
		return fmt.Errorf("%s: certificates were ordered for %d new names of tenants in a week, %d of them "+
			"for key %s: wait, or raise acme.tenant_names_max", name, len(names), own, tenant)
	}
	if raw, err = json.Marshal(append(names, orderedName{name, tenant, now})); err != nil {
		return err
	}
	return files.Store(ctx, namesFile, raw)
}
