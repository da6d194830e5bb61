package daemon

import (
	"fmt"

	"granary/prod/internal/config"
)

// checkDevSettings rejects a shortened lifecycle day outside a --dev store, where it would delete real data
// early, and a request for another store beside --dev.
func checkDevSettings(o Options) error {
	if o.Dev && o.Init.Requested {
		return fmt.Errorf("%s cannot be combined with --dev, which creates its own key and bucket", config.InitVariable)
	}
	if o.Dev || o.Config.Dev == config.Default().Dev {
		return nil
	}
	return fmt.Errorf("dev.lifecycle_day is %v, which only granary server --dev accepts: remove the setting",
		o.Config.Dev.LifecycleDay)
}
