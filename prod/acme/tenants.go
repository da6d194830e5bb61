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
	// namesWindow is the period over which the authority limits new certificates per domain.
	namesWindow = 7 * 24 * time.Hour
	// namesFile lists the tenant host names first ordered within the last namesWindow.
	namesFile = "tenant-names.json"
	// A node may place a burst of tenantOrderBurst orders per tenant, and then one per orderInterval. The
	// limit for all tenants together is twice as high.
	tenantOrderBurst = 20
)

// tenantLimits prevents tenants, who can create any number of host names, from exhausting the authority's
// rate limits. The operator's own names are exempt. It is safe for concurrent use.
//
// Source: Let's Encrypt allows 50 new certificates per domain per week, and 300 orders per account in three
// hours.
type tenantLimits struct {
	Options
	orders *limit.Limiter // tokens are seconds
}

// orderedName is an entry of namesFile.
type orderedName struct {
	Name   string    `json:"name"`
	Tenant string    `json:"tenant"`
	Time   time.Time `json:"time"`
}

func newTenantLimits(o Options) *tenantLimits {
	return &tenantLimits{Options: o, orders: limit.NewLimiter(o.Env, 1, tenantOrderBurst*orderInterval)}
}

// admitOrder charges an order to its tenant, or returns an error if a limit is exceeded.
func (l *tenantLimits) admitOrder(ctx context.Context, files certmagic.Storage, name string,
	renewal bool) error {
	tenant, err := l.Allow(ctx, name)
	if err != nil || tenant == "" {
		return err
	}
	cost := int(orderInterval.Seconds())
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
		return fmt.Errorf("%s: too many certificate orders for tenant host names; the next order for access key "+
			"%s is possible in %v", name, tenant, wait.Round(time.Second))
	}
	return nil
}

// recordName adds a host name to namesFile unless it is already listed. It fails if the list is full or the
// tenant already has half of the allowed entries.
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
		return fmt.Errorf("%s: certificates were ordered for %d new tenant host names within a week, %d of them "+
			"for access key %s: wait, or raise acme.tenant_names_max", name, len(names), own, tenant)
	}
	if raw, err = json.Marshal(append(names, orderedName{name, tenant, now})); err != nil {
		return err
	}
	return files.Store(ctx, namesFile, raw)
}
