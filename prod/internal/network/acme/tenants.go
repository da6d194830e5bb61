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

// tenantOrderLimiter prevents tenants, who can create any number of host names, from exhausting the authority's
// rate limits. The operator's own names are exempt. It is safe for concurrent use.
//
// Source: Let's Encrypt allows 50 new certificates per domain per week, and 300 orders per account in three
// hours.
type tenantOrderLimiter struct {
	Options
	orders *limit.Limiter // order rate per tenant; an order costs orderInterval in seconds, refilled at one per second
}

// tenantNameRecord is an entry of namesFile.
type tenantNameRecord struct {
	Name   string    `json:"name"`
	Tenant string    `json:"tenant"`
	Time   time.Time `json:"time"`
}

func newTenantOrderLimiter(o Options) *tenantOrderLimiter {
	return &tenantOrderLimiter{Options: o, orders: limit.NewLimiter(o.Env, 1, tenantOrderBurst*orderInterval)}
}

// admitOrder counts a certificate order against the rate limits of the tenant that owns the host name, and
// returns an error if a limit is exceeded. The operator's own names are exempt.
func (l *tenantOrderLimiter) admitOrder(ctx context.Context, files certmagic.Storage, name string, renewal bool) error {
	tenant, err := l.Allow(ctx, name)
	if err != nil {
		return err
	}
	if tenant == "" {
		return nil
	}

	cost := int(orderInterval.Seconds())
	wait, ok := l.orders.Reserve("tenant "+tenant, cost, 0)
	if ok && !renewal {
		if err := l.reserveTenantName(ctx, files, name, tenant); err != nil {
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

// reserveTenantName adds a host name to namesFile unless it is already listed. It fails if the list is full or the
// tenant already has half of the allowed entries.
func (l *tenantOrderLimiter) reserveTenantName(ctx context.Context, files certmagic.Storage, name,
	tenant string) error {
	if err := files.Lock(ctx, namesFile); err != nil {
		return err
	}
	defer files.Unlock(ctx, namesFile)

	var names []tenantNameRecord
	raw, err := files.Load(ctx, namesFile)
	if err == nil {
		err = json.Unmarshal(raw, &names)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", namesFile, err)
	}

	now, own := l.Env.Wall(), 0
	names = slices.DeleteFunc(names, func(n tenantNameRecord) bool { return now.Sub(n.Time).Abs() >= namesWindow })
	for _, n := range names {
		if n.Name == name {
			return nil
		}
		if n.Tenant == tenant {
			own++
		}
	}

	if len(names) >= l.MaxTenantNames || 2*own >= l.MaxTenantNames {
		return fmt.Errorf("%s: certificates were ordered for %d new tenant host names within a week, %d of them "+
			"for access key %s: wait, or raise acme.max_tenant_names", name, len(names), own, tenant)
	}
	if raw, err = json.Marshal(append(names, tenantNameRecord{name, tenant, now})); err != nil {
		return err
	}
	return files.Store(ctx, namesFile, raw)
}
