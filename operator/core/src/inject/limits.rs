//! Fits the resources of the sidecar into the LimitRanges and ResourceQuotas of a namespace.
//!
//! The API server checks LimitRanges and quotas after the webhook has run. It would refuse the whole pod if the sidecar
//! violated one.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::{
        Container, LimitRangeItem, PodSpec, ResourceQuota, ResourceRequirements, ScopedResourceSelectorRequirement,
    },
    apimachinery::pkg::api::resource::Quantity,
};

use crate::quantity::Amount;

/// Amounts by the name of their resource.
type Amounts = BTreeMap<String, Quantity>;

/// What a namespace allows its pods.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Limits {
    /// The items of its LimitRanges.
    pub ranges: Vec<LimitRangeItem>,
    /// Its ResourceQuotas.
    pub quotas: Vec<Quota>,
    /// Whether the pod must fit into the quota that is unused now. If false, it only has to fit once other pods have
    /// terminated.
    ///
    /// The webhook passes false. In a rollout, it is better that the quota delays a pod than that the pod starts
    /// without its sidecar.
    ///
    /// `pod_replacer.rs` passes true. That controller evicts pods that lack their sidecar, so that they are recreated
    /// with one. Before an eviction, it checks that the new pod will fit.
    pub must_fit_now: bool,
}

/// A ResourceQuota.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Quota {
    /// The most that all pods may have together.
    pub hard: Amounts,
    /// The amounts that the existing pods use.
    pub used: Amounts,
    /// The quota applies only to pods that match all of these scopes.
    pub scopes: Vec<ScopedResourceSelectorRequirement>,
}

impl From<ResourceQuota> for Quota {
    fn from(object: ResourceQuota) -> Self {
        let spec = object.spec.unwrap_or_default();
        let status = object.status.unwrap_or_default();
        let exists =
            |scope_name| ScopedResourceSelectorRequirement { scope_name, operator: "Exists".into(), values: None };
        let selected = spec.scope_selector.and_then(|selector| selector.match_expressions).unwrap_or_default();
        let scopes = spec.scopes.into_iter().flatten().map(exists).chain(selected).collect();
        Self { hard: spec.hard.unwrap_or_default(), used: status.used.unwrap_or_default(), scopes }
    }
}

impl Quota {
    /// Whether the quota's scopes match `pod` after injection. The sidecar has resources, so the pod is then no longer
    /// BestEffort.
    fn applies_to(&self, pod: &PodSpec) -> bool {
        self.scopes.iter().all(|scope| match scope.scope_name.as_str() {
            "Terminating" => pod.active_deadline_seconds.is_some(),
            "NotTerminating" => pod.active_deadline_seconds.is_none(),
            // The scope `VolumeAttributesClass` matches only PersistentVolumeClaims.
            "BestEffort" | "VolumeAttributesClass" => false,
            "PriorityClass" => {
                let class = pod.priority_class_name.as_ref().filter(|class| !class.is_empty());
                let is_named = class.is_some_and(|class| scope.values.iter().flatten().any(|value| value == class));
                match scope.operator.as_str() {
                    "In" => is_named,
                    "NotIn" => !is_named,
                    operator => class.is_some() == (operator == "Exists"),
                }
            }
            "CrossNamespacePodAffinity" => has_cross_namespace_affinity(pod),
            // `NotBestEffort` matches, and an unknown scope is assumed to match.
            _ => true,
        })
    }

    fn has_not_best_effort_scope(&self) -> bool {
        self.scopes.iter().any(|scope| scope.scope_name == "NotBestEffort")
    }
}

fn has_cross_namespace_affinity(pod: &PodSpec) -> bool {
    let Some(affinity) = &pod.affinity else { return false };
    let near = affinity.pod_affinity.clone().unwrap_or_default();
    let far = affinity.pod_anti_affinity.clone().unwrap_or_default();
    let required = [
        near.required_during_scheduling_ignored_during_execution,
        far.required_during_scheduling_ignored_during_execution,
    ];
    let preferred = [
        near.preferred_during_scheduling_ignored_during_execution,
        far.preferred_during_scheduling_ignored_during_execution,
    ];
    let preferred = preferred.into_iter().flatten().flatten().map(|weighted| weighted.pod_affinity_term);
    let mut terms = required.into_iter().flatten().flatten().chain(preferred);
    terms.any(|term| term.namespace_selector.is_some() || term.namespaces.is_some_and(|names| !names.is_empty()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Request,
    Limit,
}

/// How far the operator may lower the sidecar's request and limit of one resource.
struct Thresholds {
    /// The lowest limit under which the sidecar can still do useful work.
    min_useful: Amount,
    /// The sidecar's limit if little of a quota is left. It is enough for most meshes, and leaves the rest of the quota
    /// to the applications.
    reduced_limit: Amount,
    /// The lowest request, and the unit to which results are rounded.
    step: Amount,
}

impl Thresholds {
    fn of(resource: &str) -> Self {
        let (min_useful, reduced_limit, step) = match resource {
            "cpu" => (Amount::milli(10), Amount::milli(200), Amount::milli(1)),
            "memory" => (Amount::mebibytes(32), Amount::mebibytes(128), Amount::mebibytes(1)),
            "ephemeral-storage" => (Amount::mebibytes(64), Amount::mebibytes(256), Amount::mebibytes(1)),
            _ => (Amount::ZERO, Amount::ZERO, Amount::milli(1000)),
        };
        Self { min_useful, reduced_limit, step }
    }
}

impl Limits {
    /// Fills in default requests and limits, as the API server does before it calls the webhook. `kubectl peat` needs
    /// this for a pod that has not passed through the API server.
    pub fn add_defaults(&self, pod: &mut PodSpec) {
        for container in pod.init_containers.iter_mut().flatten().chain(&mut pod.containers) {
            let ResourceRequirements { requests, limits, .. } = container.resources.get_or_insert_default();
            add_missing(requests, limits);
            for item in self.ranges.iter().filter(|item| item.type_ == "Container") {
                // If a LimitRange has no default, Kubernetes derives one from its other fields. The lists have these
                // fields in order of precedence.
                for defaults in [&item.default, &item.max] {
                    add_missing(limits, defaults);
                }
                for defaults in [&item.default_request, &item.default, &item.max, &item.min] {
                    add_missing(requests, defaults);
                }
            }
        }
    }

    /// Changes the requests and limits in `sidecar` so that the API server admits `pod` with it. If no values fit, the
    /// error is the name of the resource.
    pub(crate) fn fit(&self, sidecar: &mut ResourceRequirements, pod: &PodSpec) -> Result<(), String> {
        let mut applying = self.quotas.iter().filter(|quota| quota.applies_to(pod));
        // A quota with the scope `NotBestEffort` ignores a BestEffort pod. If the sidecar had CPU or memory, the quota
        // would count the pod and demand resources of all its containers. So the sidecar gets neither.
        if is_best_effort(pod) && applying.any(Quota::has_not_best_effort_scope) {
            for amounts in [&mut sidecar.requests, &mut sidecar.limits].into_iter().flatten() {
                amounts.retain(|name, _| !["cpu", "memory"].contains(&name.as_str()));
            }
            return self.zero_default_devices(sidecar);
        }
        let own = [&sidecar.requests, &sidecar.limits].into_iter().flatten().flat_map(BTreeMap::keys);
        let usual = ["cpu", "memory", "ephemeral-storage"].map(str::to_owned);
        for name in own.cloned().chain(usual).collect::<BTreeSet<String>>() {
            let before = (amount(&sidecar.requests, &name), amount(&sidecar.limits, &name));
            let (request, limit) = self.fit_one(&name, before, pod).ok_or_else(|| name.clone())?;
            for (amounts, old, new) in
                [(&mut sidecar.requests, before.0, request), (&mut sidecar.limits, before.1, limit)]
            {
                if let Some(new) = new.filter(|new| old != Some(*new)) {
                    amounts.get_or_insert_default().insert(name.clone(), new.into());
                }
            }
        }
        self.zero_default_devices(sidecar)
    }

    /// Sets the sidecar's GPUs, other extended resources and huge pages to zero if a LimitRange has a default for them.
    /// The sidecar would otherwise reserve devices that it does not use. Fails with the name of the resource if the
    /// LimitRange has a minimum above zero.
    fn zero_default_devices(&self, sidecar: &mut ResourceRequirements) -> Result<(), String> {
        for item in self.ranges.iter().filter(|item| item.type_ == "Container") {
            let defaults = [&item.default, &item.default_request].into_iter().flatten().flat_map(BTreeMap::keys);
            for name in defaults.filter(|name| name.contains('/') || name.starts_with("hugepages-")) {
                if amount(&item.min, name).is_some_and(|min| min > Amount::ZERO) {
                    return Err(name.clone());
                }
                for amounts in [&mut sidecar.requests, &mut sidecar.limits] {
                    amounts.get_or_insert_default().entry(name.clone()).or_insert_with(|| Quantity("0".to_owned()));
                }
            }
        }
        Ok(())
    }

    /// Adjusts the sidecar's request and limit of the resource `name` to the LimitRanges and quotas, and returns both.
    /// Returns `None` if the namespace allows no values with which the sidecar can run.
    ///
    /// This fills in missing values, and raises both to the minimum of the LimitRanges. It then caps the limit, meets
    /// the maximum ratio of limit to request, and caps the request. Last, it checks that the result is enough to run.
    fn fit_one(
        &self,
        name: &str,
        (request, limit): (Option<Amount>, Option<Amount>),
        pod: &PodSpec,
    ) -> Option<(Option<Amount>, Option<Amount>)> {
        let Thresholds { min_useful, reduced_limit, step } = Thresholds::of(name);
        let is_guaranteed = request.is_some() && request == limit;

        // A missing request or limit gets the default that the API server would fill in. If there is no default but the
        // API server demands a value, the request becomes `min_useful` and the limit `reduced_limit`.
        let default_request = self.ranges_of("Container").find_map(|item| amount(&item.default_request, name));
        let request = match request.or(limit).or(default_request) {
            Some(request) => request,
            None if self.is_demanded(name, Field::Request, pod) || self.is_demanded(name, Field::Limit, pod) => {
                min_useful
            }
            None => return Some((None, None)),
        };
        let ratio = self.max_ratio(name, is_guaranteed);
        let mut limit = limit.or_else(|| self.ranges_of("Container").find_map(|item| amount(&item.default, name)));
        if limit.is_none() && (self.is_demanded(name, Field::Limit, pod) || ratio.is_some()) {
            limit = Some(reduced_limit);
        }

        // Raise both values to the minimum. Then cap the limit at its maximum, and the request at the limit.
        let min = self.ranges_of("Container").filter_map(|item| amount(&item.min, name)).max().unwrap_or(Amount::ZERO);
        let wanted_limit = limit.map(|limit| limit.max(request).max(min));
        let mut limit = wanted_limit.map(|wanted| cap(wanted, self.maximum(name, Field::Limit, wanted, min, pod)));
        let mut request = cap(request.max(min), limit);
        if let (Some(ratio), Some(limit)) = (ratio, &mut limit) {
            // To meet the maximum ratio, lower the limit first, but not below `reduced_limit`. Only then raise the
            // request, because a higher request reserves more of the Kubernetes node.
            *limit = (*limit).min(request.times(ratio, step).max(reduced_limit).max(request));
            request = request.max(limit.divided_by(ratio, step)).min(*limit);
        }
        let granted = cap(request, self.maximum(name, Field::Request, request, min, pod));
        if granted < request
            && let (Some(ratio), Some(limit)) = (ratio, &mut limit)
        {
            // The request was capped at its own maximum, so the limit must be lowered too to keep the ratio.
            *limit = (*limit).min(granted.times(ratio, step).max(granted));
        }

        // A limit below `min_useful` is accepted only if the mesh or the pod has asked for so little. A low request
        // does not restrict what the sidecar can use, so the request may be as low as `step`.
        let is_limit_enough = match (limit, wanted_limit) {
            (Some(limit), Some(wanted)) => limit >= min_useful.min(wanted).max(min),
            _ => true,
        };
        let is_request_enough = granted >= min && (granted == request || granted >= step);
        (is_limit_enough && is_request_enough).then_some((Some(granted), limit))
    }

    /// The items of the LimitRanges for each `Container`, or for the whole `Pod`.
    fn ranges_of(&self, kind: &'static str) -> impl Iterator<Item = &LimitRangeItem> {
        self.ranges.iter().filter(move |item| item.type_ == kind)
    }

    /// Whether the API server refuses a container without this value. A quota for CPU or memory demands it, and so does
    /// a maximum for the pod.
    fn is_demanded(&self, name: &str, field: Field, pod: &PodSpec) -> bool {
        let has_quota = ["cpu", "memory"].contains(&name) && self.quotas_of(name, field, pod).next().is_some();
        has_quota || self.ranges_of("Pod").any(|item| amount(&item.max, name).is_some())
    }

    /// The highest allowed ratio of limit to request.
    fn max_ratio(&self, name: &str, is_guaranteed: bool) -> Option<Amount> {
        let items = self.ranges_of("Container").chain(self.ranges_of("Pod"));
        let mut ratios: Vec<Amount> = items.filter_map(|item| amount(&item.max_limit_request_ratio, name)).collect();
        if is_guaranteed {
            // Request and limit must stay equal, or the pod would lose its QoS class.
            ratios.push(Amount::milli(1000));
        }
        ratios.into_iter().filter(|ratio| *ratio > Amount::ZERO).min()
    }

    /// The highest request or limit of the resource `name` that the sidecar may have, or `None` if nothing restricts
    /// it. `wanted` is the value that the sidecar would have without restrictions. `min` is the minimum of the
    /// LimitRanges.
    fn maximum(&self, name: &str, field: Field, wanted: Amount, min: Amount, pod: &PodSpec) -> Option<Amount> {
        let Thresholds { min_useful, reduced_limit, step } = Thresholds::of(name);
        // `lowest` is the lowest value that both the sidecar and the LimitRanges accept. `others` is the request or
        // limit of the pod without the sidecar.
        let lowest = if field == Field::Limit { min_useful.max(min) } else { step.max(min) };
        let others = effective_amount(pod, name, field);
        let of_container = self.ranges_of("Container").filter_map(|item| amount(&item.max, name));
        let of_pod = self.ranges_of("Pod").filter_map(|item| Some(amount(&item.max, name)? - others));
        // The sidecar gets `wanted` only if a quota has at least the amount `ample` left. Otherwise it gets at most
        // `reduced_limit`. For most values, it is enough that `wanted` fits. For the CPU limit, ten times `wanted` must
        // be left. The sidecar gives up CPU that early because it only becomes slower, and more pods then fit the
        // quota.
        let is_shared = name == "cpu" && field == Field::Limit;
        let ample = if is_shared { wanted.times(Amount::milli(10_000), step) } else { wanted };
        let of_quotas = self.quotas_of(name, field, pod).map(|(hard, used)| match hard - used - others {
            left if left >= ample => left,
            left if left >= lowest || self.must_fit_now => left.min(reduced_limit.max(min)),
            // The pod does not fit now. It gets values with which it fits once other pods have terminated.
            _ => (hard - others).min(reduced_limit.max(min)),
        });
        of_container.chain(of_pod).chain(of_quotas).min()
    }

    /// `hard` and `used` of the quotas that count requests or limits of a resource.
    fn quotas_of(&self, name: &str, field: Field, pod: &PodSpec) -> impl Iterator<Item = (Amount, Amount)> {
        let keys = match field {
            Field::Request => vec![format!("requests.{name}"), name.to_owned()],
            Field::Limit => vec![format!("limits.{name}")],
        };
        let quotas = self.quotas.iter().filter(|quota| quota.applies_to(pod));
        quotas.flat_map(move |quota| {
            keys.clone().into_iter().filter_map(|key| {
                let used = quota.used.get(&key).and_then(Amount::parse).unwrap_or(Amount::ZERO);
                Some((Amount::parse(quota.hard.get(&key)?)?, used))
            })
        })
    }
}

/// Copies the `defaults` for the resources that `amounts` lacks. A default never replaces a value that is set.
fn add_missing(amounts: &mut Option<Amounts>, defaults: &Option<Amounts>) {
    for (name, amount) in defaults.iter().flatten() {
        amounts.get_or_insert_default().entry(name.clone()).or_insert_with(|| amount.clone());
    }
}

fn cap(wanted: Amount, max: Option<Amount>) -> Amount {
    max.map_or(wanted, |max| wanted.min(max))
}

fn amount(amounts: &Option<Amounts>, name: &str) -> Option<Amount> {
    Amount::parse(amounts.as_ref()?.get(name)?)
}

/// Whether the pod has the QoS class BestEffort. Only CPU and memory decide the class, and its overhead does not.
fn is_best_effort(pod: &PodSpec) -> bool {
    has_no_request_or_limit(pod, "cpu") && has_no_request_or_limit(pod, "memory")
}

fn has_no_request_or_limit(pod: &PodSpec, name: &str) -> bool {
    [Field::Request, Field::Limit].iter().all(|field| amount_without_overhead(pod, name, *field) == Amount::ZERO)
}

/// The pod's effective request or limit without the sidecar, which quotas and LimitRanges check.
fn effective_amount(pod: &PodSpec, name: &str, field: Field) -> Amount {
    amount_without_overhead(pod, name, field) + amount(&pod.overhead, name).unwrap_or(Amount::ZERO)
}

/// The sum of the containers, or the peak during initialization if that is higher. A pod-level value replaces both.
fn amount_without_overhead(pod: &PodSpec, name: &str, field: Field) -> Amount {
    let of_container =
        |container: &Container| declared_amount(container.resources.as_ref(), name, field).unwrap_or(Amount::ZERO);
    let mut running = Amount::ZERO;
    let mut peak = Amount::ZERO;
    for container in pod.init_containers.iter().flatten() {
        peak = peak.max(running + of_container(container));
        if container.restart_policy.as_deref() == Some("Always") {
            running = running + of_container(container);
        }
    }
    let containers = pod.containers.iter().map(of_container).fold(running, |sum, amount| sum + amount).max(peak);
    declared_amount(pod.resources.as_ref(), name, field).unwrap_or(containers)
}

/// The request or the limit for the resource `name`, if it is set.
fn declared_amount(resources: Option<&ResourceRequirements>, name: &str, field: Field) -> Option<Amount> {
    let resources = resources?;
    amount(if field == Field::Limit { &resources.limits } else { &resources.requests }, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests and limits of the default sidecar beside an application with the limits 200m and 64Mi.
    fn fit(ranges: &str, (hard, used): (&str, &str), must_fit_now: bool) -> String {
        let quota = Quota { hard: parse(hard), used: parse(used), scopes: Vec::new() };
        let limits = Limits { ranges: parse(ranges), quotas: vec![quota], must_fit_now };
        let mut sidecar = parse("{requests: {cpu: 20m, memory: 64Mi}, limits: {cpu: '1', memory: 256Mi}}");
        let pod = parse("containers: [{name: app, resources: {limits: {cpu: 200m, memory: 64Mi}}}]");
        limits.fit(&mut sidecar, &pod).map_or_else(
            |resource| format!("no {resource}"),
            |()| {
                let amounts = [sidecar.requests, sidecar.limits].into_iter().flatten().flat_map(BTreeMap::into_values);
                amounts.map(|quantity| quantity.0).collect::<Vec<_>>().join(" ")
            },
        )
    }

    fn parse<T: serde::de::DeserializeOwned>(text: &str) -> T {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn overhead_of_a_runtime_class_leaves_a_pod_best_effort() {
        assert!(is_best_effort(&parse("{containers: [{name: app}], overhead: {cpu: 250m, memory: 120Mi}}")));
        assert!(!is_best_effort(&parse("{containers: [{name: app, resources: {requests: {cpu: 1m}}}]}")));
    }

    #[test]
    fn sidecar_fits_limit_ranges_or_stays_out() {
        for (range, expected) in [
            ("type: PersistentVolumeClaim, max: {storage: 1Gi}", "20m 64Mi 1 256Mi"),
            ("type: Container, max: {cpu: 500m, memory: 48Mi}", "20m 48Mi 500m 48Mi"),
            ("type: Container, min: {cpu: 100m, memory: 512Mi}", "100m 512Mi 1 512Mi"),
            ("type: Container, maxLimitRequestRatio: {cpu: '3', memory: '2'}", "67m 64Mi 200m 128Mi"),
            ("type: Pod, max: {cpu: '1', memory: 256Mi}", "20m 64Mi 800m 192Mi"),
            ("type: Pod, max: {cpu: 200m}", "no cpu"),
            ("type: Container, max: {memory: 16Mi}", "no memory"),
        ] {
            assert_eq!(fit(&format!("[{{{range}}}]"), ("{}", "{}"), false), expected, "{range}");
        }
    }

    #[test]
    fn sidecar_shrinks_for_a_quota_and_stays_out_only_if_it_can_never_fit() {
        for (hard, used, must_fit_now, expected) in [
            ("limits.cpu: '12'", "limits.cpu: '1'", false, "20m 64Mi 1 256Mi"),
            ("limits.cpu: '2'", "{}", false, "20m 64Mi 200m 256Mi"),
            ("limits.cpu: '1'", "{}", false, "20m 64Mi 200m 256Mi"),
            ("limits.cpu: '1'", "limits.cpu: 750m", true, "20m 64Mi 50m 256Mi"),
            ("limits.cpu: '1'", "limits.cpu: 800m", false, "20m 64Mi 200m 256Mi"),
            ("limits.cpu: '1'", "limits.cpu: 800m", true, "no cpu"),
            ("limits.memory: 64Mi", "{}", false, "no memory"),
            ("memory: 40Mi", "{}", false, "20m 40Mi 1 256Mi"),
        ] {
            assert_eq!(fit("[]", (hard, used), must_fit_now), expected, "{hard}, {used}");
        }
    }
}
