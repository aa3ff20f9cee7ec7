//! Builds a list of records in steps. Each step sees the image that results from the previous steps.

use ottla_quorum::{MetadataImage, MetadataRecord};

/// Pending records, and the image with those records applied.
pub(crate) struct MetadataDraft {
    image: MetadataImage,
    records: Vec<MetadataRecord>,
}

impl MetadataDraft {
    pub(crate) fn new(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new() }
    }

    /// The image after all steps so far.
    pub(crate) fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Applies and collects one step's records, which must be valid for [`Self::image`].
    pub(crate) fn push(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        for record in records {
            self.image.apply(&record).expect("records fit the image that they were made on");
            self.records.push(record);
        }
    }

    pub(crate) fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }
}
