//! Who may see and change the settings of a group. A client may read the topics with certain
//! prefixes. The settings that it stores apply only to those topics, so its prefixes are stored
//! with them, as their *reach* ([`SettingsReach`]). Another client sees the settings if its own
//! prefixes overlap the reach, and may change them if they cover it.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_client::{ApiError, Reason};
use tercet_streams::{ConsumerName, GroupInfo, SettingsReach};

use super::rights_of;
use crate::service::Context;

impl Context {
    /// Returns the stored settings of a group, or `None` if it is hidden from the client.
    pub(crate) async fn group_settings(
        &self,
        name: &ConsumerName,
        deadline: Instant,
    ) -> Result<Option<BTreeMap<String, String>>, ApiError> {
        let is_linearizable = false;
        let stored = self
            .node
            .inspect(is_linearizable, deadline, |catalog| catalog.consumer(name.as_str())?.group())
            .await?;
        let Some(GroupInfo { settings, .. }) = stored else { return Ok(Some(BTreeMap::new())) };
        let rights = rights_of(self.principal()?);
        let may_read_all = rights.may_read("");
        if may_read_all {
            return Ok(Some(settings));
        }
        let is_hidden = match self.find_group(name.clone(), is_linearizable, deadline).await {
            Err(error) if error.reason == Reason::NotFound => true,
            found => found?.shares_name || !SettingsReach::of(&settings).meets(&rights.prefixes),
        };
        if is_hidden { Ok(None) } else { Ok(Some(settings)) }
    }

    /// Returns the change that stores the client's reach. It goes with each change of settings.
    ///
    /// # Errors
    /// `FORBIDDEN` if the `stored` ones hold for topics that the client may not read.
    pub(crate) fn change_of_reach(
        &self,
        stored: &BTreeMap<String, String>,
    ) -> Result<(String, Option<String>), ApiError> {
        let prefixes = rights_of(self.principal()?).prefixes;
        if SettingsReach::of(stored).is_within(&prefixes) {
            return Ok(SettingsReach::change_by(&prefixes));
        }
        let why = "the settings of this group are from a client that may read more topics: use a token \
                   with all of its prefixes";
        Err(ApiError::new(Reason::Forbidden, why))
    }
}
