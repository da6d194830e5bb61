package campaign

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// topic is a feature that has its own kind of focused plan, selected by Options.Focus. Its plans are drawn
// separately, so that adding a topic changes no other seed.
type topic struct {
	name string
	// draw fills in a plan. stream returns the seed's random stream of the given number.
	draw func(p *Plan, stream func(uint64) *rand.Rand)
	// rareStates replaces RareStates in the topic's campaigns.
	rareStates []string
}

var topics = []topic{
	{"identity", (*Plan).drawIdentity, identityRareStates},
	{"erasure", (*Plan).drawErasure, erasureRareStates},
	{"household", (*Plan).drawHousehold, householdRareStates},
	{"sessions", (*Plan).drawSessions, sessionsRareStates},
	{"rollback", (*Plan).drawRollback, rollbackRareStates},
	{modelTopic, (*Plan).drawModel, modelRareStates},
	{ledgerTopic, (*Plan).drawLedger, ledgerRareStates},
	{spaceTopic, (*Plan).drawSpace, spaceRareStates},
	{hangTopic, (*Plan).drawHangs, hangRareStates},
	{retriesTopic, (*Plan).drawRetries, retriesRareStates},
	{linksTopic, (*Plan).drawLinksTopic, linksRareStates},
}

// Topics returns the valid values of Options.Focus.
func Topics() (names []string) {
	for _, t := range topics {
		names = append(names, t.name)
	}
	return names
}

// findTopic returns the named topic, which must exist.
func findTopic(name string) topic {
	i := slices.Index(Topics(), name)
	if i < 0 {
		panic(fmt.Sprintf("campaign: unknown topic %q, want one of %v", name, Topics()))
	}
	return topics[i]
}
