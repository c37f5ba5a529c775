//! What a client may do. Its rights hold for the streams with its prefixes, and let it change only
//! the consumers, groups and queues that it names.
//!
//! ```text
//!  --may read --prefix shop. --group 'shop-*'
//!        │             │             └─ whose offsets and jobs it may change
//!        │             └─ for which streams
//!        └─ what it may do
//! ```

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tercet_client::{ApiError, Reason};
use tercet_streams::{ClientName, ConsumerName, NAME_BYTES_MAX, Name};
use tercet_text::{shortened, visible};

/// A right of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Read records, offsets and events. Without prefixes, it includes [`Self::Monitor`].
    Read,
    /// Append records.
    Append,
    /// Change the cluster: transfer leadership, change members, delete the oldest records, revoke
    /// names, use the lab. It includes the other rights.
    Operate,
    /// Read the status, the diagnosis and the metrics, and no records.
    Monitor,
}

impl Right {
    /// All rights.
    pub const ALL: [Self; 4] = [Self::Append, Self::Read, Self::Monitor, Self::Operate];

    /// Returns the name of the right in tokens and commands.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Append => "append",
            Self::Operate => "operate",
            Self::Monitor => "monitor",
        }
    }

    /// Returns whether a client with this right also has the other one.
    pub fn includes(self, other: Self) -> bool {
        self == other || self == Self::Operate || (self, other) == (Self::Read, Self::Monitor)
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Right {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let right = Self::ALL.into_iter().find(|right| right.as_str() == name);
        right.ok_or_else(|| "a right is read, append, monitor or operate".to_owned())
    }
}

/// The beginning of the names of streams, to which a token limits its rights.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Prefix(String);

impl FromStr for Prefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let begins_partition = text.ends_with(':') && format!("{text}1").parse::<Name>().is_ok();
        if text.parse::<Name>().is_ok() || begins_partition || matches!(text, "." | "..") {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "a prefix is the beginning of a name, without a wildcard: 1 to {NAME_BYTES_MAX} of the \
             characters A-Z, a-z, 0-9, '.', '_' and '-'"
        ))
    }
}

/// The name of a consumer, a group or a queue. With `*` at its end, it stands for all names that
/// begin with the rest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupPattern(String);

impl GroupPattern {
    pub(super) fn all() -> Self {
        Self("*".to_owned())
    }

    fn matches(&self, group: &str) -> bool {
        match self.0.strip_suffix('*') {
            Some(beginning) => group.starts_with(beginning),
            None => group == self.0,
        }
    }
}

impl FromStr for GroupPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.strip_suffix('*').unwrap_or(text);
        if name.contains('*') {
            return Err("a * can only stand at the end, as in 'shop-*'".to_owned());
        }
        if name.contains(',') {
            return Err("name each group by itself, as in --group a --group b".to_owned());
        }
        if text.is_empty() {
            return Err("the name is empty: for all groups, write '*'".to_owned());
        }
        if text != "*" {
            name.parse::<ConsumerName>()?;
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for GroupPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// All that a token or a certificate allows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
// A limit that a later release adds must not be ignored.
#[serde(deny_unknown_fields)]
pub struct Grant {
    pub(super) may: Vec<Right>,
    /// If there are any, the rights hold only for streams whose names begin with one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) prefixes: Vec<Prefix>,
    /// The consumers, groups and queues that the client may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<GroupPattern>,
}

impl Grant {
    /// Returns these rights for the streams with the prefixes, or without any for all streams.
    ///
    /// # Errors
    /// Returns a sentence if a part would have no effect, or would not limit what it seems to.
    pub fn new(
        may: Vec<Right>,
        prefixes: Vec<Prefix>,
        groups: Vec<GroupPattern>,
    ) -> Result<Self, String> {
        let grant = Self { may, prefixes, groups };
        let why = if grant.may.contains(&Right::Monitor) && !grant.prefixes.is_empty() {
            "monitor is for the whole cluster: make a token of its own for it, without --prefix"
        } else if !grant.groups.is_empty() && !grant.has(Right::Read) {
            "a consumer, a group or a queue needs records: add read to --may, or leave --group out"
        } else if !grant.groups.is_empty() && grant.is_everything() {
            "operate without --prefix may change every group: add a --prefix, or leave --group out"
        } else {
            return Ok(grant);
        };
        Err(why.to_owned())
    }

    /// Returns these rights for all streams, without a group.
    pub(super) fn of(may: &[Right]) -> Self {
        Self { may: may.to_vec(), prefixes: Vec::new(), groups: Vec::new() }
    }

    pub(super) fn has(&self, right: Right) -> bool {
        self.may.iter().any(|own| own.includes(right))
    }

    pub(super) fn is_everything(&self) -> bool {
        self.has(Right::Operate) && self.prefixes.is_empty()
    }

    fn covers(&self, scope: Scope<'_>) -> bool {
        match scope {
            Scope::Any => true,
            Scope::Cluster => self.prefixes.is_empty(),
            Scope::Stream(name) => {
                let begins = |Prefix(prefix): &Prefix| name.as_str().starts_with(prefix);
                self.prefixes.is_empty() || self.prefixes.iter().any(begins)
            }
            Scope::Group(name) => {
                self.is_everything() || self.groups.iter().any(|group| group.matches(name))
            }
            Scope::AnyGroup => self.is_everything() || !self.groups.is_empty(),
        }
    }
}

/// The object for which a right is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    /// The cluster. A right that is limited to prefixes is not enough.
    Cluster,
    Stream(&'a Name),
    /// Any stream at all.
    Any,
    /// A consumer, a group or a queue that the request changes. Its streams are checked apart.
    Group(&'a str),
    /// Any of those at all.
    AnyGroup,
}

/// The client that makes a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Principal {
    pub(crate) name: ClientName,
    pub(super) grant: Grant,
    /// When its token or its certificate expires, since 1970.
    pub(super) expires: Option<Duration>,
}

impl Principal {
    /// Returns whether the principal has a right.
    pub(crate) fn may(&self, right: Right, scope: Scope<'_>) -> bool {
        self.grant.has(right) && self.grant.covers(scope)
    }

    /// Checks that the principal has a right.
    ///
    /// # Errors
    /// `FORBIDDEN` if it has not, with the flag of `tercet token` that is missing.
    pub(crate) fn check(&self, right: Right, scope: Scope<'_>) -> Result<(), ApiError> {
        if self.may(right, scope) {
            return Ok(());
        }
        // Only a lab on a network limits clients without a name.
        let why = if self.name.is_anonymous() {
            "this needs the lab's secret: set TERCET_LAB_TOKEN as for the nodes, or send it in the \
             header lab-token"
                .to_owned()
        } else if self.grant.has(right) {
            self.outside_of(scope)
        } else {
            self.lack_of(right)
        };
        Err(ApiError::new(Reason::Forbidden, why))
    }

    fn lack_of(&self, right: Right) -> String {
        let may = Vec::from_iter(self.grant.may.iter().map(|right| right.as_str()));
        // Without its prefixes, the advised token would have that right for everything.
        let rest = if self.grant.prefixes.is_empty() {
            format!(", or a certificate with OU=tercet-{right}")
        } else {
            " with the same --prefix and --group".to_owned()
        };
        format!(
            "\"{}\" may {}, but this needs the right to {right}: use a token from `tercet token --may \
             {right}`{rest}",
            self.name,
            may.join(" and "),
        )
    }

    fn outside_of(&self, scope: Scope<'_>) -> String {
        let name = &self.name;
        let needs = match scope {
            Scope::Stream(stream) => {
                format!("the stream {stream}: use a token with a --prefix of that name")
            }
            Scope::Cluster | Scope::Any => {
                "the whole cluster: use a token without --prefix".to_owned()
            }
            Scope::Group(group) => {
                let group = visible(&shortened(group)).to_string();
                return format!(
                    "\"{name}\" may not change the offsets, members or jobs of \"{group}\": use a token \
                     with --group '{group}', or a certificate with OU=tercet-group-{group}"
                );
            }
            Scope::AnyGroup => {
                return format!(
                    "\"{name}\" may change nothing: to store offsets or take jobs, use a token with \
                     --group NAME, or a certificate with OU=tercet-group-NAME"
                );
            }
        };
        let prefixes = Vec::from_iter(self.prefixes()).join(" or ");
        format!(
            "\"{name}\" may use only streams whose names begin with {prefixes}, but this is for {needs}"
        )
    }

    fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.grant.prefixes.iter().map(|Prefix(prefix)| prefix.as_str())
    }

    /// Returns the consumers, groups and queues that the principal may change.
    pub(crate) fn groups(&self) -> Vec<GroupPattern> {
        if self.grant.is_everything() {
            vec![GroupPattern::all()]
        } else {
            self.grant.groups.clone()
        }
    }

    /// Returns the prefixes of the names that begin with `wanted` and that the principal's rights
    /// hold for. They are sorted, and none begins with another.
    pub(crate) fn narrow(&self, wanted: &str) -> Vec<String> {
        if self.grant.prefixes.is_empty() {
            return vec![wanted.to_owned()];
        }
        let related =
            self.prefixes().filter(|own| own.starts_with(wanted) || wanted.starts_with(own));
        // Of two texts of which one begins with the other, the greater one is the longer one.
        let mut prefixes = Vec::from_iter(related.map(|own| own.max(wanted).to_owned()));
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&*earlier));
        prefixes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed<T: FromStr<Err = String>>(texts: &[&str]) -> Vec<T> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn grant(may: &[&str], prefixes: &[&str], groups: &[&str]) -> Result<Grant, String> {
        Grant::new(parsed(may), parsed(prefixes), parsed(groups))
    }

    fn client(may: &[&str], prefixes: &[&str], groups: &[&str]) -> Principal {
        let grant = grant(may, prefixes, groups).unwrap();
        Principal { name: "shop".parse().unwrap(), grant, expires: None }
    }

    #[test]
    fn a_client_changes_only_the_groups_that_it_names() {
        let names = ["billing", "billing-2", "shop-", "shop-a", "shop", "*"];
        let allowed = |client: Principal| {
            let may = |name: &&str| client.may(Right::Read, Scope::Group(name));
            Vec::from_iter(names.into_iter().filter(may))
        };
        assert_eq!(allowed(client(&["read"], &[], &[])), [""; 0]);
        assert_eq!(allowed(client(&["operate"], &["a."], &[])), [""; 0]);
        let some = client(&["read"], &[], &["billing", "shop-*"]);
        assert_eq!(allowed(some), ["billing", "shop-", "shop-a"]);
        assert_eq!(allowed(client(&["read"], &["a."], &["*"])), names);
        assert_eq!(allowed(client(&["operate"], &[], &[])), names);
    }

    #[test]
    fn a_refusal_names_the_missing_flag() {
        let reader = client(&["read"], &["a."], &[]);
        let why = |right, scope| reader.check(right, scope).unwrap_err().message;
        assert!(why(Right::Append, Scope::Any).contains("--may append"));
        assert!(why(Right::Read, Scope::Group("billing")).contains("--group 'billing'"));
        assert!(why(Right::Read, Scope::AnyGroup).contains("--group NAME"));
        assert!(why(Right::Monitor, Scope::Cluster).contains("without --prefix"));
    }

    #[test]
    fn flags_that_would_mislead_are_refused() {
        assert!(grant(&["monitor", "read"], &["a."], &[]).unwrap_err().contains("whole cluster"));
        assert!(grant(&["append"], &[], &["g"]).unwrap_err().contains("add read"));
        assert!(grant(&["operate"], &[], &["g"]).unwrap_err().contains("every group"));
        for bad in ["", "*a", "a*b", "a**", "a,b"] {
            assert!(bad.parse::<GroupPattern>().is_err(), "{bad}");
        }
        for bad in ["", "shop*", "a b", "ä", &"a".repeat(250)] {
            assert!(bad.parse::<Prefix>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_list_is_narrowed_to_the_names_that_may_be_read() {
        let principal = client(&["operate"], &["b", "ab", "ba", "aab", "ab"], &[]);
        let words = ["", "a", "aa", "aab", "aaba", "ab", "abb", "b", "ba", "bb", "c"];
        for wanted in words {
            let prefixes = principal.narrow(wanted);
            assert!(prefixes.is_sorted());
            for word in &words[1..] {
                let may = principal.may(Right::Read, Scope::Stream(&word.parse().unwrap()));
                let listed = prefixes.iter().filter(|prefix| word.starts_with(*prefix)).count();
                assert_eq!(listed, usize::from(may && word.starts_with(wanted)), "{wanted} {word}");
            }
        }
        assert_eq!(principal.narrow(""), ["aab", "ab", "b"]);
    }
}
