package state

import "testing"

func TestApplicationContainersNeedCommandVersion4(t *testing.T) {
	for want, bodies := range map[Feature][]gatedBody{
		3: {&InstanceSettle{Start: true}, &InstanceRebuild{Generation: 1}},
		4: {&InstanceSettle{Application: true}, &InstanceRebuild{Generation: 1, Application: true}},
	} {
		for _, body := range bodies {
			if got := body.requires(); got != want {
				t.Errorf("%+v requires version %d, want %d", body, got, want)
			}
		}
	}
}
