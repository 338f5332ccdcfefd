//! Which pods of a cluster are restricted, and to what. The operator sends this to every pod.

use crate::statements::Grants;
use prost::Message;

/// In a [`PodRule`]: every namespace, or every service account.
const ANY: &str = "*";

/// The certificate of a restricted pod has this DNS name beside its SPIFFE ID. Earlier releases and other places accept
/// no second name, so they refuse a pod whose rights they would not enforce.
pub const RESTRICTED_NAME: &str = "restricted.invalid";

/// The rights of the pods with one namespace and service account.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PodRule {
    /// A name, or `*`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// A name, or `*`.
    #[prost(string, tag = "2")]
    pub service_account: String,
    /// Whether they may write orders and collection settings.
    #[prost(bool, tag = "3")]
    pub may_order: bool,
    /// All else that they may do.
    #[prost(message, required, tag = "4")]
    pub grants: Grants,
}

/// The rules of a mesh. The default restricts nobody.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PodRights {
    /// Their order does not matter.
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<PodRule>,
    /// The namespace of the stores, which no rule applies to.
    #[prost(string, tag = "2")]
    pub store_namespace: String,
    /// The name of their StatefulSet.
    #[prost(string, tag = "3")]
    pub store_set: String,
}

impl PodRights {
    /// The rule that restricts a pod. None if it may do everything.
    ///
    /// Only the most specific rule counts. Its namespace weighs more than its service account.
    pub fn restriction(&self, namespace: &str, service_account: &str, pod: &str) -> Option<&PodRule> {
        // Stores keep the documents of all pods, so no rule restricts them.
        if self.is_store(namespace, pod) {
            return None;
        }
        let rule = self
            .rules
            .iter()
            .filter(|rule| applies(rule, namespace, service_account))
            .max_by_key(|rule| (rule.namespace != ANY, rule.service_account != ANY))?;
        let has_all_rights = rule.may_order && rule.grants.write.iter().any(|entry| entry == ANY);
        (!has_all_rights).then_some(rule)
    }

    fn is_store(&self, namespace: &str, pod: &str) -> bool {
        let Some((set, ordinal)) = pod.rsplit_once('-') else { return false };
        namespace == self.store_namespace && set == self.store_set && ordinal.parse::<u8>().is_ok()
    }

    /// The same, for `spiffe://MESH/ns/NAMESPACE/sa/ACCOUNT/pod/NAME`.
    pub fn restriction_of_id(&self, spiffe_id: &str) -> Option<&PodRule> {
        match spiffe_id.split('/').collect::<Vec<_>>()[..] {
            [_, _, _, "ns", namespace, "sa", account, "pod", pod] => self.restriction(namespace, account, pod),
            // No operator issues such an ID.
            _ => self.restriction("", "", ""),
        }
    }
}

/// Whether a rule matches both the namespace and the service account of a pod, each by name or by wildcard.
fn applies(rule: &PodRule, namespace: &str, service_account: &str) -> bool {
    [ANY, namespace].contains(&&*rule.namespace) && [ANY, service_account].contains(&&*rule.service_account)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(namespace: &str, account: &str, write: &str) -> PodRule {
        let grants = Grants { read: Vec::new(), write: vec![write.to_owned()] };
        PodRule { namespace: namespace.into(), service_account: account.into(), may_order: account == "admin", grants }
    }

    #[test]
    fn most_specific_rule_counts_and_none_restricts_a_store() {
        let rules = [
            ("crew", "cook", "menus"),
            ("*", "*", "logs"),
            ("crew", "*", "*"),
            ("*", "cook", "stock"),
            ("crew", "admin", "*"),
        ];
        let rules = rules.map(|(namespace, account, write)| rule(namespace, account, write)).into();
        let rights = PodRights { rules, store_namespace: "pier".into(), store_set: "peat-store-m".into() };
        for (pod, written) in [
            ("crew/sa/cook/pod/a", Some("menus")),
            ("crew/sa/default/pod/a", Some("*")),
            ("crew/sa/admin/pod/a", None),
            ("pier/sa/cook/pod/a", Some("stock")),
            ("pier/sa/default/pod/peat-store-m-1", None),
            ("pier/sa/default/pod/peat-store-m-x", Some("logs")),
            ("dock/sa/default/pod/peat-store-m-1", Some("logs")),
            ("dock", Some("logs")),
        ] {
            let rule = rights.restriction_of_id(&format!("spiffe://m/ns/{pod}"));
            assert_eq!(rule.map(|rule| rule.grants.write[0].as_str()), written, "{pod}");
        }
        assert_eq!(PodRights::default().restriction("crew", "cook", "a"), None);
    }
}
