package spec

import (
	"cmp"

	"incusd/api"
	"incusd/internal/config/schema"
)

// CheckStartable refuses an expanded configuration with which a container must not start.
func CheckStartable(config map[string]string) error {
	if isTrue(config["security.protection.start"]) {
		return api.Errorf(api.BadRequest, "Instance has startup protection enabled")
	}
	return cmp.Or(rejectUnsupported(config), checkImageRequirements(config), checkHardMemoryLimit(config))
}

// checkHardMemoryLimit refuses a stored limit that would kill LXC during the start, whose own error does not name the cause.
func checkHardMemoryLimit(config map[string]string) error {
	if config["limits.memory.enforce"] == "soft" {
		return nil
	}
	return schema.CheckMemoryLimit(nil, config)
}

// rejectUnsupported refuses a container that would run without a protection that its configuration promises.
func rejectUnsupported(config map[string]string) error {
	if key := schema.BlockingKey(config); key != "" {
		return api.Errorf(api.NotImplemented, "This version does not enforce %s, and cannot start instances that set it", key).
			WithHint("unset it on the instance or its profile")
	}
	return nil
}

// checkImageRequirements refuses a configuration in which the instance's image does not work.
func checkImageRequirements(config map[string]string) error {
	switch {
	case isTrue(config["image.requirements.nesting"]) && !isTrue(config["security.nesting"]):
		return api.Errorf(api.BadRequest, "The image used by this instance requires nesting. Please set security.nesting=true on the instance")
	case isFalse(config["image.requirements.privileged"]) && isTrue(config["security.privileged"]):
		return api.Errorf(api.BadRequest, "The image used by this instance is incompatible with privileged containers. Please unset security.privileged on the instance")
	}
	return nil
}
